"""Makes the commands in a hint reach the same cluster as the command that printed the hint."""

import re

import click

from polity_cli.config.paths import expanded
from polity_cli.consensus.shell import shell_line

_COMMAND_START = re.compile(r"(?:`|&& )(?=(polity|serf) [a-z])")
_VARIABLES = {
    "rpc_addr": "SERF_RPC_ADDR",
    "rpc_auth_file": "POLITY_RPC_AUTH_FILE",
    "state_dir": "POLITY_STATE_DIR",
    "namespace": "POLITY_NAMESPACE",
    "config": "POLITY_CONFIG",
}


def with_same_location(hint: str) -> str:
    """Repeat options such as --rpc-addr in each command of a hint.

    They are written as environment variables, because not every command has the options. For the same
    reason, "--rpc-addr or SERF_RPC_ADDR" becomes just the variable for a command that lacks the option.
    """
    context = click.get_current_context(silent=True)
    if context is None:
        return hint
    prefixes = {"polity": "", "serf": ""}
    for name, variable in _VARIABLES.items():
        if name not in context.params:
            hint = hint.replace(f"--{name.replace('_', '-')} or {variable}", variable)
        elif value := context.params[name]:
            quoted = shell_line([expanded(value)])
            prefixes["polity"] += f"{variable}={quoted} "
            if name == "rpc_addr":
                prefixes["serf"] += f"{variable}={quoted} "
            elif name == "rpc_auth_file":
                prefixes["serf"] += f"SERF_RPC_AUTH=$(cat <{quoted}) "
    return _COMMAND_START.sub(lambda start: start[0] + prefixes[start[1]], hint)

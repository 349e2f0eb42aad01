"""Makes the commands in a hint reach the same cluster as the command that printed the hint."""

import re

import click

from polity_cli.config.paths import expanded
from polity_cli.consensus.shell import shell_line

_COMMAND_START = re.compile(r"(`|&& )(?=(?:polity|serf) [a-z])")
_VARIABLES = {
    "rpc_addr": "SERF_RPC_ADDR",
    "rpc_auth_file": "POLITY_RPC_AUTH_FILE",
    "state_dir": "POLITY_STATE_DIR",
    "namespace": "POLITY_NAMESPACE",
    "config": "POLITY_CONFIG",
}


def with_same_location(hint: str) -> str:
    """Repeat options such as --rpc-addr in each command of a hint.

    They are written as environment variables, because not every command has the options.
    """
    context = click.get_current_context(silent=True)
    given = context.params if context is not None else {}
    assignments = "".join(
        f"{variable}={shell_line([expanded(given[option])])} "
        for option, variable in _VARIABLES.items()
        if given.get(option)
    )
    return _COMMAND_START.sub(lambda start: start[0] + assignments, hint)

"""Makes the commands in a hint reach the same cluster as the command that printed the hint.

Backticks mark the commands, as they do for the status page. A hint cannot carry its commands separately,
because it may have come as plain text in another node's report.
"""

import os
import re
from contextlib import suppress

import click

from polity_cli.core.config.environment import config_paths
from polity_cli.core.config.paths import expanded
from polity_cli.core.config.settings import load
from polity_cli.errors import PolityError
from polity_cli.hints import LOCATION_VARIABLES, Hint
from polity_cli.system.shell import shell_line

_QUOTED = r"'[^']*'|\\."
"""A part of a word that `system/shell.py` has quoted."""
_COMMAND_LINE = rf"(?<![^\s(])`(?![\s'])(?:{_QUOTED}|[^`'\\])*`(?!\w)"
_COMMAND_START = rf"{_QUOTED}|(?:`|&& )(?=(polity|serf) (?!demo`|keygen`)[a-z])"
"""The start of a command that acts on the user's cluster. `polity demo` brings its own."""


def with_same_location(hint: str) -> str:
    """Repeat options such as --rpc-addr in each command of a hint.

    They are written as environment variables, because not every command has the options. `serf` does not
    read polity's configuration, so it also gets the token that is configured there.

    A role name may itself look like a command, so quoted words and the user's own arguments are skipped.
    """
    context = click.get_current_context(silent=True)
    if context is None:
        return hint
    if isinstance(hint, Hint) and hint.option not in context.params:
        hint = hint.without_option
    prefixes = {"polity": "", "serf": ""}
    for name, variable in LOCATION_VARIABLES.items():
        if value := context.params.get(name):
            quoted = shell_line([expanded(value)])
            prefixes["polity"] += f"{variable}={quoted} "
            if name == "rpc_addr":
                prefixes["serf"] += f"{variable}={quoted} "
    if "serf " in hint and (token_file := _token_file(context)):
        prefixes["serf"] += f"SERF_RPC_AUTH=$(cat <{shell_line([expanded(token_file)])}) "

    def adapt(part: re.Match[str]) -> str:
        if part["line"]:
            return re.sub(_COMMAND_START, lambda start: start[0] + prefixes.get(start[1], ""), part[0])
        return part[0]

    lookalikes = [
        value for value in context.params.values() if isinstance(value, str) and re.search(r"`\w+ ", value)
    ]
    parts = [*map(re.escape, lookalikes), f"(?P<line>{_COMMAND_LINE})"]
    return re.sub("|".join(parts), adapt, hint)


def _token_file(context: click.Context) -> str:
    """Return the file with the command's RPC token, or "" if there is none or `serf` inherits the token."""
    if option := context.params.get("rpc_auth_file"):
        return str(option)
    if os.environ.get("SERF_RPC_AUTH"):
        return ""
    config = context.params.get("config")
    with suppress(PolityError):
        # A pipe can be read only once.
        if all(os.path.isfile(path) or path == os.devnull for path in config_paths(config, os.environ)):
            return load(rpc_addr=context.params.get("rpc_addr"), config=config).rpc_auth_file or ""
    return ""

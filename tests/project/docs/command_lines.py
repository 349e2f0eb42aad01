"""Checks the command lines that pages and samples show."""

import shlex
from pathlib import Path

import click

from polity_cli.cli.group import cli

ROOT = Path(__file__).parents[3]


def parse(command: str) -> str:
    """Have click parse a command line without running it; fails if there is no such command or option."""
    name, *rest = shlex.split(command)[1:]
    top = click.Context(cli, info_name="polity", **cli.context_settings)
    if name.startswith("-"):
        assert any(name in param.opts for param in cli.get_params(top)), f"`{command}`: no option {name}"
        return command
    try:
        found = cli.get_command(top, name)
        assert found is not None, f"`{command}`: there is no command {name!r}"
        if rest:  # prose may name a command without its arguments
            found.make_context(name, rest, parent=top)
    except click.exceptions.Exit:
        pass
    except click.ClickException as error:
        raise AssertionError(f"`{command}`: {error.format_message()}") from error
    return command

"""Defines a group of subcommands that imports only the one that runs."""

from collections.abc import Mapping
from importlib import import_module
from typing import Any, override

import click

from polity_cli.cli.common.options import CommandGroup
from polity_cli.cli.group import GuessingGroup
from polity_cli.system.collector import collector_paused


class LazySubcommands(GuessingGroup, CommandGroup):
    """A group whose supervisors and runners neither load the other subcommands nor keep them in memory.

    `functions` has the module within `package`, and the function, of each subcommand.
    """

    def __init__(
        self, *args: Any, package: str, functions: Mapping[str, tuple[str, str]], **kwargs: Any
    ) -> None:
        super().__init__(*args, **kwargs)
        self._package = package
        self._functions = functions

    @override
    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self._functions)

    @override
    def get_command(self, ctx: click.Context, name: str) -> click.Command | None:
        if name not in self._functions:
            return None
        module, function = self._functions[name]
        with collector_paused():
            command: click.Command = getattr(import_module(f"{self._package}.{module}"), function)
        return command

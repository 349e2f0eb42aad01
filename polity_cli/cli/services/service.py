"""Defines the `polity service` command group, which loads its subcommands on demand."""

from importlib import import_module

import click

from polity_cli.cli.common.options import CommandGroup
from polity_cli.cli.group import GuessingGroup

_FUNCTIONS = {
    "accept-loss": ("accept_loss", "accept_loss"),
    "add": ("add", "add"),
    "fence-peer": ("fence_peer", "fence_peer"),
    "list": ("listing", "list_services"),
    "own-watchdog": ("own_watchdog", "own_watchdog"),
    "reload": ("reload", "reload_services"),
    "remove": ("remove", "remove"),
    "roll-back": ("roll_back", "roll_back"),
    "supervise": ("supervise", "supervise"),
    "test-fence": ("test_fence", "try_fence"),
    "unblock": ("unblock", "unblock"),
}
"""The module and the function of each command."""


class _LazyCommands(GuessingGroup, CommandGroup):
    """Imports only the command that runs, so that supervisors do not keep all commands in memory."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(_FUNCTIONS)

    def get_command(self, ctx: click.Context, name: str) -> click.Command | None:
        if name not in _FUNCTIONS:
            return None
        module, function = _FUNCTIONS[name]
        command: click.Command = getattr(import_module(f"polity_cli.cli.services.{module}"), function)
        return command


@click.group(
    cls=_LazyCommands,
    short_help="Keep a service running on one node, with failover.",
    exits=(2,),
    example="polity service add nginx",
    no_args_is_help=False,
)
def service() -> None:
    """Manage highly available services: systemd units, mounts and virtual IPs that fail over together."""

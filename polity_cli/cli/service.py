"""The group of the commands of `polity service`."""

from importlib import import_module

import click

from polity_cli.cli.group import GuessingGroup
from polity_cli.cli.options import CommandGroup

_FUNCTIONS = {
    "accept-loss": "accept_loss",
    "add": "add",
    "fence-peer": "fence_peer",
    "list": "list_services",
    "reload": "reload_services",
    "remove": "remove",
    "supervise": "supervise",
    "test-fence": "try_fence",
    "unblock": "unblock",
}
"""The function of each command, in the module service_NAME."""


class _LazyCommands(GuessingGroup, CommandGroup):
    """Imports only the command that runs. Each service has a supervisor, which would keep all in memory."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(_FUNCTIONS)

    def get_command(self, ctx: click.Context, name: str) -> click.Command | None:
        if name not in _FUNCTIONS:
            return None
        module = import_module(f"polity_cli.cli.service_{name.replace('-', '_')}")
        command: click.Command = getattr(module, _FUNCTIONS[name])
        return command


@click.group(
    cls=_LazyCommands,
    short_help="Tie services, mounts and addresses to a role.",
    exits=(2,),
    example="polity service add nginx",
    no_args_is_help=False,
)
def service() -> None:
    """Tie services, mounts and addresses to a role, so that they are on one node."""

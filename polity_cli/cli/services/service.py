"""Defines the `polity service` command group, which loads its subcommands on demand."""

import click

from polity_cli.cli.common.subcommands import LazySubcommands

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


@click.group(
    cls=LazySubcommands,
    package="polity_cli.cli.services",
    functions=_FUNCTIONS,
    short_help="Keep a service running on one node, with failover.",
    exits=(2,),
    example="polity service add nginx",
    no_args_is_help=False,
)
def service() -> None:
    """Manage highly available services: systemd units, mounts and virtual IPs that fail over together."""

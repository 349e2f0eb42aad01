"""`polity succeed`."""

import click

from polity_cli.cli.common.options import Command, Location, with_location
from polity_cli.cli.common.terminal import log_to_terminal, say
from polity_cli.failover.service import FailoverService
from polity_cli.system.signals import StopSignal


@click.command(
    cls=Command,
    short_help="Carry out the configured failover once, without an agent.",
    exits=(2, 7, 8, 130),
    example="polity succeed",
)
@with_location
def succeed(location: Location) -> int:
    """Manage the roles of the configuration as `polity agent` does, until they are settled.

    For each [roles.NAME] table, this node stands for the role if it is vacant, and takes the role from a
    holder that has been gone for `takeover_delay`. The command exits when each role is held by a live node or
    needs nothing from this node.

    The hook starts the same work when nodes join or leave, or a role becomes vacant. If you start the command
    yourself, it observes the cluster for 5 seconds before it takes a role from a holder. Only one process per
    node does this work: if an agent or another process is already doing it, the command exits at once.
    """
    settings = location.settings()
    if not settings.roles:
        say("polity: nothing to do: the configuration has no table [roles.NAME]")
    log_to_terminal()
    stop_signal = StopSignal()
    service = FailoverService(settings, stop_signal)
    if not service.run_once():
        say("polity: another process on this node manages the roles already")
    return 128 + stop_signal.number if stop_signal.number else 0

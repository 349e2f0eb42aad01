"""`polity succeed`."""

import click

from polity_cli.cli.options import Command, Location, with_location
from polity_cli.cli.terminal import exit_now, say
from polity_cli.failover.service import FailoverService
from polity_cli.system.signals import StopSignal


@click.command(
    cls=Command,
    short_help="Take over roles from nodes that are gone, once.",
    exits=(2, 7, 8, 130),
    example="polity succeed",
)
@with_location
def succeed(location: Location) -> None:
    """Manage the roles of the configuration as `polity agent` does, until they are settled.

    For each table [roles.NAME], this node stands for the role if it is vacant, and takes it from a holder
    that was gone for `takeover_delay`. The command ends when each role is held by a node that is alive, or
    leaves this node nothing to do.

    The hook starts the same work when nodes come or go, or a role becomes vacant. If you start it yourself,
    it observes the cluster for 5 seconds before it takes a role from a holder. Only one process of a node
    does this work: if an agent or another process is at it, the command ends at once.
    """
    settings = location.settings()
    if not settings.roles:
        say("polity: nothing to do: the configuration has no table [roles.NAME]")
    stop_signal = StopSignal()
    service = FailoverService(settings, wait=stop_signal.wait)
    if not service.run_once():
        say("polity: another process on this node manages the roles already")
    exit_now(128 + stop_signal.number if stop_signal.number else 0)

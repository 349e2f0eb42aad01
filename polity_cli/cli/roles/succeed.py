"""Implements `polity succeed`, which runs the configured failover once."""

import click

from polity_cli.cli.common.options import Command, Location, with_location
from polity_cli.cli.common.terminal import log_to_terminal, say
from polity_cli.roles.failover.service import FailoverService
from polity_cli.system.signals import StopSignal


@click.command(
    cls=Command,
    short_help="Run the configured failover once, without `polity agent`.",
    exits=(2, 7, 8, 130),
    example="polity succeed",
)
@with_location
def succeed(location: Location) -> int:
    """Perform any failover that is due for the [roles.NAME] tables in the configuration, and then exit.

    `polity agent` does this continuously. If it is a candidate, this node requests a vacant role, and takes
    one over if the holder has been gone for `takeover_delay`. The command exits when each role is held by a
    live node or needs nothing from this one.

    On nodes that vote through polity-hook, the hook does the same when a node joins or leaves, or a role
    becomes vacant. If you run the command yourself, it observes the cluster for 5 seconds before it replaces
    a holder. It exits immediately if another process on this node is already managing failover.
    """
    settings = location.settings()
    if not settings.failover_roles:
        say("polity: nothing to do: the configuration has no [roles.NAME] table that enables failover")
    log_to_terminal()
    stop_signal = StopSignal()
    service = FailoverService(settings, stop_signal)
    if not service.run_once():
        say("polity: another process on this node is already managing failover")
    return 128 + stop_signal.number if stop_signal.number else 0

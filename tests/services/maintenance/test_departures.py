"""A drain waits for commands that lost their roles before it began."""

from unittest.mock import Mock

from polity_cli.services.maintenance.departures import LeavingCommands
from polity_cli.system.clock import Deadline


def test_a_recalled_role_is_said_to_be_moving_only_after_a_check(simulated):
    session = simulated(3).session("n1")
    term = session.elect("old", leased=True).tenure.term
    session.leases.renew("old", term, 60, deadline=Deadline(5))
    session.recall("old")
    commands = LeavingCommands("n1", Mock())
    assert commands.track_lingering_command(session, {}, None).text == "checking that old has stopped on n1"
    assert commands.poll_departures(session).text == "old is moving off n1"

"""Runs the shipped steps of an election on a simulated session."""

from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.steps import run_election
from polity_cli.core.election.take_over import TakeOver


def elect_role(session, role, *, deadline, takes_over=False, **request):
    """Return the outcome of an election. The other arguments are those of `ElectionRequest`."""
    take_over = TakeOver(session) if takes_over else None
    return run_election(session, ElectionRequest(role, **request), deadline, take_over).outcome

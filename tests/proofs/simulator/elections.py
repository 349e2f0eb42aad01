"""Runs the shipped steps of an election on a simulated session."""

from polity_cli.core.election.leased_election import LeasedElection
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.steps import run_election
from polity_cli.core.election.take_over import TakeOver
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.source import replace_source

_START_AT = 1_800_000_000


def keep_time_of_day(cluster, patch):
    """Let the time of day follow the simulated clock, also in the voters' logs."""
    replace_source(patch, time=lambda: _START_AT + cluster.now_s)
    patch.setattr(MemoryLedger, "time_of_day", property(lambda _: _START_AT + int(cluster.now_s)))


def elect_role(session, role, *, deadline, takes_over=False, **request):
    """Return the outcome of an election. The other arguments are those of `ElectionRequest`."""
    take_over = TakeOver(session) if takes_over else None
    return run_election(session, ElectionRequest(role, **request), deadline, take_over).outcome


def lease_role(session, role, lease_s):
    """Return the outcome of an election with `--lease`, or with `--take-over` if `lease_s` is 0."""
    take_over = LeasedElection(session, role, lease_s) if lease_s else TakeOver(session)
    return run_election(session, ElectionRequest(role), Deadline(30), take_over).outcome

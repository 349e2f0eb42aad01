"""Bugs in `polity leave --drain`, each with a script in which `simulation/runs/leaves.py` must find it."""

from contextlib import nullcontext
from math import inf
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus import uses
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.operations import leave_tags
from polity_cli.core.operations.drains import DrainWatch
from polity_cli.monitoring.view.view import View
from polity_cli.services.maintenance import evacuation
from polity_cli.services.maintenance.leave import NodeRetirement
from polity_cli.services.maintenance.leave_drain import LeaveEvacuation
from tests.proofs.simulation.runs.leaves import leave_of, lock
from tests.proofs.simulation.runs.maintenance_plan import Nest, Script, job, script_of, service, step
from tests.proofs.simulation.runs.plan import Incident, Kind, Stall


class LeaveBug(NamedTuple):
    """`change` is the owner, name and new value of an attribute. `stays` is a node that must not leave."""

    broken: str
    script: Script
    change: tuple
    stays: str | None = None


def _script(*steps, limit_s=20.0, **fields):
    return script_of(*steps, leave_of("n0", 5.0, limit_s), shape="5", **fields)


def _nothing(*_):
    return None


def _vote_after_work(self, session, voter_list, shipped=NodeRetirement._hand_over_vote):
    return None if self.has_jobs else shipped(self, session, voter_list)


def _announce_with_mark(session, shipped=leave_tags.announce):
    session.elect(mark_of(session.node))
    shipped(session)


def _check_only_before_the_win(self, *arguments, must_ask=False, shipped=DrainWatch.check):
    shipped(self, *arguments)


_LONG_JOB = job("n0", 1.0, 40.0)
BUGS = {
    "the vote stays": LeaveBug("X1", _script(), (NodeRetirement, "_hand_over_vote", _nothing)),
    "the vote waits for a job": LeaveBug(
        "X2", _script(_LONG_JOB, limit_s=40.0), (NodeRetirement, "_hand_over_vote", _vote_after_work)
    ),
    "a drain mark is written": LeaveBug(
        "X3",
        _script(_LONG_JOB, Incident(7.0, "n0", Kind.CRASH)),
        (leave_tags, "announce", _announce_with_mark),
    ),
    "a lock moves to its waiter": LeaveBug(
        "X4",
        _script(lock("n0", 1.0, 20.0)._replace(wait=False, wait_for_s=inf), lock("n1", 2.0, 1.0)),
        (evacuation, "work_of_holder", lambda *_: uses.Kind.SERVICE),
    ),
    "a service needs no standby": LeaveBug(
        "X5", _script(service("n0")), (LeaveEvacuation, "check_movable", _nothing), "n0"
    ),
    "a failed move does not cancel the leave": LeaveBug(
        "X5", _script(service("n0"), service("n1", 2.0, seconds=1.0)), (leave_tags, "cancel", _nothing), "n0"
    ),
    "a leaving node is a standby": LeaveBug(
        "X6", _script(service("n1"), service("n0", 2.0)), (View, "leaving", {})
    ),
    "cached members are ignored": LeaveBug(
        "X7",
        _script(
            Incident(0.1, "n1", Kind.REPLACE, ("n1", "n2", "n3", "n4")),
            job("n0", 4.9, 5.0, stalls=(Stall("elect", 0.5),)),
        ),
        (NodeRetirement, "_release_for_good", NodeRetirement._release_all),
    ),
    "a job is not awaited": LeaveBug("X7", _script(_LONG_JOB), (LeaveEvacuation, "step", _nothing)),
    "the winner of a slow election ignores the leave": LeaveBug(
        "X7",
        _script(job("n0", 4.9, 5.0, stalls=(Stall("elect", 8.0),))),
        (DrainWatch, "check", _check_only_before_the_win),
    ),
    "a running job gets no lock": LeaveBug(
        "D4",
        _script(_LONG_JOB, nests=(Nest(_LONG_JOB, step("n0", 8.0, 1.0), is_awaited=True),)),
        (Session, "ignoring_leave", lambda _: nullcontext()),
    ),
}

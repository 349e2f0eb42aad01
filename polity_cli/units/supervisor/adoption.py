"""Lets a new supervisor take over members that run already, as if it had started them.

Only `polity service add` asks for that, and only once: after a crash, nobody knows what the members have
missed. And only work that has run alone is adopted. If another node has had the disk meanwhile, this node's
caches are stale, so the members stop as on any standby.
"""

import os
from collections.abc import Mapping
from contextlib import suppress

from polity_cli.client.client import Client
from polity_cli.client.seats import seat_names
from polity_cli.client.session import Session
from polity_cli.consensus.drain_marks import mark_of
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import PolityError
from polity_cli.run.job import QUERY_TIMEOUT_S, Job
from polity_cli.run.work_lock import node_with_work
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import State, is_down
from polity_cli.system.unit_files import FileChanges, apply
from polity_cli.units.supervisor.rules.decision import RETRY_S
from polity_cli.units.supervisor.rules.facts import AdoptionFacts, LeaseFacts
from polity_cli.units.tie import ManagedService

LIMIT_S = 30.0
"""Enough for two elections by busy hooks. Until then the members run without a lease, as they did before."""


class Adoption:
    """One attempt to adopt the members of a job."""

    def __init__(self, job: Job) -> None:
        self._job = job
        self._free_locks: dict[str, Tenure] = {}
        """The tenure in which each lock was first seen without another node's work."""
        self._patience = Deadline(LIMIT_S)
        self._facts = AdoptionFacts()

    def facts(self, lock: LeaseFacts | None) -> AdoptionFacts:
        """Return the result of the latest `check`. Once the lock is won, only its term counts."""
        if lock is None:
            return self._facts
        return AdoptionFacts(
            True, "" if self.has_run_alone(lock) else "another node may have run the service in the meantime"
        )

    def check(self, client: Client, stop: Stop) -> None:
        """Look for an obstacle, after a pause unless this is the first poll. Lasting silence is one."""
        if self._facts.is_checked and stop.wait(RETRY_S):
            return
        why = "acquiring the role took too long"
        while self._patience.left_s() and not stop.is_set():
            try:
                with client.session(stop, QUERY_TIMEOUT_S) as session:
                    why = self.obstacle(session)
                break
            except PolityError as error:
                why = str(error)
                stop.wait(RETRY_S)
        self._facts = AdoptionFacts(True, why)

    def obstacle(self, session: Session) -> str:
        """Return why this node cannot have the role without waiting, or "". Raises PolityError."""
        job = self._job
        if not session.tenure_of(mark_of(session.node), deadline=_soon()).is_vacant:
            return f"{session.node} is drained"
        seats = seat_names(session, job.role, job.seats, _soon())
        obstacles = [self._obstacle_of(session, seat) for seat in seats]
        return obstacles[0] if all(obstacles) else ""

    def has_run_alone(self, lock: LeaseFacts) -> bool:
        """Whether no other node has had this lock since it was seen to be free."""
        seen = self._free_locks.get(lock.name)
        if seen is None:
            return False
        # An election takes one term, and a transfer two.
        return lock.tenure.term <= seen.term + (1 if seen.is_vacant else 2)

    def _obstacle_of(self, session: Session, seat: str) -> str:
        for name in (seat, lock_of(seat)):
            tenure = session.tenure_of(name, deadline=_soon())
            if tenure.is_paused:
                return f"{seat} is paused"
            if tenure.holder not in (None, session.node):
                return f"{tenure.holder} holds {seat}"
            worker = node_with_work(session, name, tenure, _soon())
            if worker not in (None, session.node):
                return f"{seat} may still be running on {worker}"
        self._free_locks.setdefault(lock_of(seat), tenure)
        return ""


def gap_in(states: Mapping[str, State]) -> str:
    """Return which unit runs without an earlier member, such as a database without its disk; or ""."""
    missing = ""
    for unit, state in states.items():
        if is_down(state):
            missing = missing or unit
        elif missing:
            return f"{unit} runs without {missing}"
    return ""


def request(tie: ManagedService) -> None:
    """Have the next supervisor adopt its members, even if this process ends before that. Raises Unfit."""
    apply(FileChanges({_request_file(tie): ""}, []))


def take_request(tie: ManagedService) -> bool:
    """Return whether an adoption was asked for. Each request counts once."""
    with suppress(FileNotFoundError):
        os.unlink(_request_file(tie))
        return True
    return False


def _request_file(tie: ManagedService) -> str:
    """Return a path beside the supervisor's folder, which exists only while it runs. No unit has a comma."""
    return f"{tie.runtime_folder},adopt"


def _soon() -> Deadline:
    return Deadline(QUERY_TIMEOUT_S)

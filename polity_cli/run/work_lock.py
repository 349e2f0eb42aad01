"""Takes, reads and frees work locks (`consensus/work_locks.py`). `units/term.py` has the order of the steps.

A work lock has no run file and no queue. So no agent gives it back for a killed process, and no drain moves
it.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import cast

from polity_cli.client.client import Client
from polity_cli.client.seats import seat_name
from polity_cli.client.session import Session
from polity_cli.client.waiters import unfit_by_role
from polity_cli.consensus.history import entry_of
from polity_cli.consensus.operation import Verdict
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import PolityError
from polity_cli.run.handover import wait_for_runs
from polity_cli.run.held_role import HeldRole, check_given_back
from polity_cli.run.job import QUERY_TIMEOUT_S, Bounds, Job
from polity_cli.run.reasons import STILL_HERE, UNBLOCKED, WORK_GONE
from polity_cli.run.takeover import HolderState, HolderWatch
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.stop import Stop
from polity_cli.voter.run_locks import RunLock

_AGENTS_POLL_S, _SLOW_POLL_S = 0.05, 1.0
"""The service is down meanwhile. But hooks bear one query a second, and a blocked role may wait for hours."""


class WorkLock:
    """This node's use of the locks of a job's seats. Unless it `lapses`, no other node takes a lock over."""

    def __init__(self, job: Job, client: Client, bounds: Bounds, *, lapses: bool) -> None:
        self._job = job._replace(bounds=bounds, health=None)
        self._client = client
        self._lapses = lapses
        self._names = [lock_of(seat_name(job.role, number + 1)) for number in range(job.seats)]
        self._watch = HolderWatch(0, bounds)

    def take(self, seat: str, stop: Stop, on_wait: Callable[[str], None]) -> HeldRole | None:
        """Wait for the lock, and have a quorum confirm it. Returns None at `stop`.

        No work may be on this node. `on_wait` gets the reason of each wait.
        """
        name, quick = lock_of(seat), Deadline(self._job.bounds.lease_s)
        own: Tenure | None = None
        while not stop.is_set():
            pause_s = _SLOW_POLL_S
            try:
                with self._session(stop) as session:
                    if session.has_agent and quick.left_s():
                        pause_s = _AGENTS_POLL_S
                    if own is None:
                        own, node = self._win(session, name)
                    if own is not None:
                        wait = wait_for_runs(session, name, own, ended_up_to=own.term, deadline=_soon())
                        if not wait.left_s and (held := self._confirm(session, name, own)):
                            return held
                        own, node = own if wait.left_s else None, wait.node
                on_wait(f"the work may still be on {node or 'another node'}")
            except PolityError as error:
                on_wait(str(error))
            stop.wait(pause_s)
        return None

    def resume(self, stop: Stop) -> HeldRole | None:
        """Renew the lock under which this node has worked, if it still has that lock. Raises PolityError.

        A first lease would say that all earlier work is gone, so this node must have had the latest lease.
        """
        with self._session(stop) as session:
            for name in self._names:
                tenure = session.tenure_of(name, deadline=_soon())
                if tenure.holder == session.node and is_in_use(session, name, tenure, _soon()):
                    return self._confirm(session, name, tenure)
        return None

    def was_unblocked(self, held: HeldRole, stop: Stop) -> bool:
        """Whether a person has freed this lock. A take-over skips the next term. Raises PolityError."""
        with self._session(stop) as session:
            now = session.tenure_of(held.job.role, deadline=_soon())
        is_recalled = (
            now.term - held.tenure.term in (1, 2) and not entry_of(now, 0, is_chosen=True).is_transfer
        )
        return is_recalled or (now.term > held.tenure.term and not held.tenure.is_leased)

    def give_back(self, held: HeldRole, reason: str = WORK_GONE) -> None:
        """Free a lock whose work was seen to be gone. Raises PolityError."""
        name = held.job.role
        term = held.tenure.term
        with held.session(QUERY_TIMEOUT_S, Stop()) as session, session.changing_work_locks():
            outcome = session.recall(name, term=term, released=True, reason=reason, deadline=_soon())
            if outcome.verdict is not Verdict.RECALLED:
                session.note_end(name, term, held.electorate.polity)
            check_given_back(session, name, outcome)
            if outcome.tenure is not None and outcome.tenure.holder == held.node:
                self._free(session, name, reason)  # a pin has come too late

    def clear(self, reason: str = WORK_GONE) -> str | None:
        """Free each lock that this node has, or may still win. No work may be here. Raises PolityError.

        A pinned lock stays, and its name is returned.
        """
        pinned = None
        with self._session(Stop()) as session:
            for name in self._names:
                tenure = session.tenure_of(name, deadline=_soon())
                if tenure.is_pinned and tenure.holder == session.node:
                    pinned = name
                else:
                    self._free(session, name, reason)
        return pinned

    def _free(self, session: Session, name: str, reason: str) -> None:
        """Recall a lock without a release: this node may have been waiting for the work of another node."""
        outcome = session.recall(name, holder=session.node, final=True, reason=reason, deadline=_soon())
        check_given_back(session, name, outcome)
        if outcome.tenure is not None and outcome.verdict is Verdict.RECALLED:
            session.note_end(name, outcome.tenure.term - 1, session.electorate().polity)

    @contextmanager
    def _session(self, stop: Stop) -> Iterator[Session]:
        with self._client.session(stop, QUERY_TIMEOUT_S) as session, session.changing_work_locks():
            yield session

    def _win(self, session: Session, name: str) -> tuple[Tenure | None, str | None]:
        """Return a new tenure of this node, or else the node that has the lock."""
        tenure = session.tenure_of(name, deadline=_soon())
        if tenure.is_pinned and tenure.holder == session.node:
            return tenure, None
        if tenure.is_vacant:
            outcome = session.elect(name, leased=self._lapses, deadline=_soon())
        elif tenure.holder == session.node or self._has_lapsed(session, name, tenure):
            outcome = session.transfer(
                name, session.node, term=tenure.term, anew=True, leased=self._lapses, deadline=_soon()
            )
        else:
            return None, tenure.holder
        return outcome.tenure if outcome.verdict in (Verdict.WON, Verdict.TRANSFERRED) else None, None

    def _has_lapsed(self, session: Session, name: str, tenure: Tenure) -> bool:
        if self._watch.term != tenure.term:
            self._watch = HolderWatch(tenure.term, self._job.bounds)
        return tenure.is_leased and self._watch.judge(session, name, tenure, _soon()) is HolderState.LAPSED

    def _confirm(self, session: Session, name: str, tenure: Tenure) -> HeldRole | None:
        job, no_file = self._job._replace(role=name), cast(RunLock, None)
        held = HeldRole(job, self._client, session.node, tenure, session.electorate(), no_file, boottime_s())
        return held if held.is_held_in(held.confirm(session, _soon())) else None


def is_in_use(session: Session, name: str, lock: Tenure, deadline: Deadline) -> bool:
    """Whether the holder of this tenure has outwaited the work of all other nodes. Raises NoQuorum.

    A pin and its end begin new terms under the running work, so the lease may be of an earlier term.
    """
    leases = session.leases(name, deadline=deadline)
    latest = max(leases, key=lambda lease: lease.term)
    if latest.term == lock.term:
        return True
    return latest.node == lock.holder and not any(lease.older_s for lease in leases)


def node_with_work(session: Session, name: str, lock: Tenure, deadline: Deadline) -> str | None:
    """The node whose work keeps others from starting, by this tenure of the lock `name`. Raises NoQuorum."""
    if lock.holder is not None and not lock.is_leased:
        return lock.holder
    vacancy = lock if lock.is_vacant else lock.emptied(b"")
    wait = wait_for_runs(session, name, vacancy, ended_up_to=0, deadline=deadline)
    return (wait.node or lock.holder) if wait.left_s else None


def strays(session: Session, roles: Collection[str], deadline: Deadline) -> Iterator[tuple[str, str]]:
    """Each role and node whose supervisor says that it cannot end the work, even without the lock."""
    for role, notes in unfit_by_role(session, roles, deadline).items() if roles else ():
        yield from ((role, node) for node, why in notes.items() if why.startswith(STILL_HERE))


def blocking(session: Session, seat: str, deadline: Deadline) -> Tenure | None:
    """The tenure of the seat's lock, unless it is free or its holder is at work. Raises PolityError."""
    lock = session.tenure_of(lock_of(seat), deadline=deadline)
    if lock.is_vacant or not node_with_work(session, lock_of(seat), lock, deadline):
        return None
    role = session.tenure_of(session.name_of(seat, deadline=deadline), deadline=deadline)
    is_renewed = any(it.left_s and it.term == role.term for it in session.leases(seat, deadline=deadline))
    return None if role.holder == lock.holder and is_renewed else lock


def unblock(session: Session, name: str, lock: Tenure, deadline: Deadline) -> bool:
    """Free a lock on a person's word. Returns False if that tenure was over already. Raises PolityError.

    The lock is not released. So if the person errs, a watchdog still resets the node before another starts.
    """
    with session.changing_work_locks():
        outcome = session.recall(name, term=lock.term, reason=UNBLOCKED + session.node, deadline=deadline)
    check_given_back(session, name, outcome)
    return outcome.verdict is Verdict.RECALLED


def _soon() -> Deadline:
    return Deadline(QUERY_TIMEOUT_S)

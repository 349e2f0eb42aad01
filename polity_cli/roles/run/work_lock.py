"""Acquires, reads and releases work locks (`core/consensus/work_locks.py`) for service supervisors.

A work lock is a second role that records on which node a managed service may still be running. It has no run
file and no queue, so the agent never releases it for a killed process, and a drain never moves it.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import NamedTuple, cast

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.merged_queues import merged_notes
from polity_cli.core.operations.seats import seat_name
from polity_cli.errors import PolityError
from polity_cli.roles.run import disk_pins, pins
from polity_cli.roles.run.handover import wait_for_runs
from polity_cli.roles.run.held_role import HeldRole, check_released
from polity_cli.roles.run.reasons import STILL_HERE, UNBLOCKED, WORK_GONE
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, Bounds, RunSpec
from polity_cli.roles.run.takeover import HolderWatch, LeaseVerdict
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_AGENTS_POLL_S = 0.05
"""The retry interval during the first lease period. It is short because the service is down meanwhile."""
_SLOW_POLL_S = 1.0
"""The retry interval otherwise.

Hooks handle about one query per second, and a role may be blocked for hours.
"""


class _LockAttempt(NamedTuple):
    """This node's progress in acquiring a lock."""

    own: Tenure | None = None
    """The tenure that it has won."""
    awaited: str | None = None
    """The node on which the service may still be running, if known."""


class WorkLock:
    """Manages the work locks of a job's seats. Other nodes can take one over only if `lapses` is True."""

    def __init__(self, spec: RunSpec, client: Client, bounds: Bounds, *, lapses: bool) -> None:
        self._spec = spec._replace(bounds=bounds, health=None)
        self._client = client
        self._lock_can_expire = lapses
        self._names = [lock_of(seat_name(spec.role, number + 1)) for number in range(spec.seats)]
        self._watch = HolderWatch(0, bounds)

    def take(self, seat: str, stop: Stop, on_wait: Callable[[str], None]) -> HeldRole | None:
        """Wait for the lock, and have a quorum confirm it. Returns None if `stop` is set.

        The service must not be running on this node. `on_wait` receives the reason for each wait.
        """
        name = lock_of(seat)
        first_lease = Deadline(self._spec.bounds.lease_s)
        attempt = _LockAttempt()
        while not stop.is_set():
            delay_s = _SLOW_POLL_S
            try:
                with self._session(stop) as session:
                    if session.has_agent and first_lease.left_s():
                        delay_s = _AGENTS_POLL_S
                    if attempt.own is None:
                        attempt = self._win(session, name)
                    if attempt.own is not None:
                        own = attempt.own
                        wait = wait_for_runs(
                            session, name, own, ended_up_to=own.term, deadline=_query_deadline()
                        )
                        if wait.left_s:
                            attempt = _LockAttempt(own, wait.node)
                        elif held := self._confirm(session, name, own):
                            return held
                        else:  # the lock has moved on, and must be won again
                            attempt = _LockAttempt(awaited=wait.node)
                on_wait(f"the service may still be running on {attempt.awaited or 'another node'}")
            except PolityError as error:
                on_wait(str(error))
            stop.wait(delay_s)
        return None

    def pin_on_request(self, session: Session, seat: str, request: Tenure) -> bool:
        """Win the lock for a disk pin, and return whether it is pinned here. Raises PolityError.

        The service must not be running on this node. Nothing is marked as released, so `take` still waits for
        all previous holders.
        """
        name = lock_of(seat)
        log = session.tenures(seat, current=request, limit=1, deadline=_query_deadline())
        reason = next((entry.reason for entry in log if entry.term == request.term), pins.PIN)
        with session.changing_work_locks():
            if not session.tenure_of(name, deadline=_query_deadline()).is_vacant:
                own = self._win(session, name).own
                if own is None or own.is_pinned:
                    return own is not None
                session.recall(name, term=own.term, reason=WORK_GONE, deadline=_query_deadline())
            outcome = session.elect(
                name, mark=disk_pins.mark_after(request), reason=reason, deadline=_query_deadline()
            )
            if session.tenure_of(seat, deadline=_query_deadline()).term != request.term:
                free(session, name, WORK_GONE)
                return False
        return outcome.verdict is Verdict.WON

    def resume(self, stop: Stop) -> HeldRole | None:
        """Renew the lock that this node was using, if it still holds it. Raises PolityError.

        The latest lease must be this node's, because recording a first lease asserts that all previous
        holders have stopped.
        """
        with self._session(stop) as session:
            for name in self._names:
                tenure = session.tenure_of(name, deadline=_query_deadline())
                if tenure.holder == session.node and is_in_use(session, name, tenure, _query_deadline()):
                    return self._confirm(session, name, tenure)
        return None

    def was_unblocked(self, held: HeldRole, stop: Stop) -> bool:
        """Return whether an operator has released this lock. Raises PolityError."""
        with self._session(stop) as session:
            current = session.tenure_of(held.spec.role, deadline=_query_deadline())
        later_terms = current.term - held.tenure.term
        if later_terms <= 0:
            return False
        if not held.tenure.kind.expires:  # no node can have taken it over
            return True
        # A recall leaves a vacancy, which a node may have filled. A failover is a transfer, which skips it.
        return later_terms <= 2 and not current.is_transferred

    def release(self, held: HeldRole, reason: str = WORK_GONE) -> None:
        """Release a lock after the service is confirmed to have stopped. Raises PolityError."""
        name = held.spec.role
        term = held.tenure.term
        logger.debug("%s: releasing term %d: %s", name, term, reason)
        with held.session(QUERY_TIMEOUT_S, Stop()) as session, session.changing_work_locks():
            outcome = session.recall(
                name, term=term, released=True, reason=reason, deadline=_query_deadline()
            )
            if outcome.verdict is not Verdict.RECALLED:
                session.leases.note_end(name, term, held.voter_list.polity)
            check_released(session, name, outcome)
            if outcome.tenure is not None and outcome.tenure.holder == held.node:
                free(session, name, reason)  # The service was pinned too late to keep it running.

    def clear(self, reason: str = WORK_GONE) -> str | None:
        """Release each lock that this node holds or may still win. Raises PolityError.

        The service must not be running here. A pinned lock is kept, and its name is returned.
        """
        pinned = None
        with self._session(Stop()) as session:
            for name in self._names:
                tenure = session.tenure_of(name, deadline=_query_deadline())
                if tenure.is_pinned and tenure.holder == session.node:
                    pinned = name
                else:
                    free(session, name, reason)
        return pinned

    @contextmanager
    def _session(self, stop: Stop) -> Iterator[Session]:
        with self._client.session(stop, QUERY_TIMEOUT_S) as session, session.changing_work_locks():
            yield session

    def _win(self, session: Session, name: str) -> _LockAttempt:
        """Try to get a new tenure of the lock. A lock that is pinned to this node keeps its tenure."""
        tenure = session.tenure_of(name, deadline=_query_deadline())
        if tenure.is_pinned and tenure.holder == session.node:
            logger.debug("%s: keeping term %d, because it is pinned to this node", name, tenure.term)
            return _LockAttempt(tenure)
        if tenure.ends_pin and session.tenure_of(self._spec.role, deadline=_query_deadline()).is_paused:
            return _LockAttempt()  # the role is paused again, but this node has not been notified yet
        if tenure.is_vacant:
            outcome = session.elect(name, leased=self._lock_can_expire, deadline=_query_deadline())
        elif tenure.holder == session.node or self._has_lapsed(session, name, tenure):
            outcome = session.transfer(
                name,
                session.node,
                term=tenure.term,
                anew=True,
                leased=self._lock_can_expire,
                deadline=_query_deadline(),
            )
        else:
            return _LockAttempt(awaited=tenure.holder)
        why = "vacant or held by this node" if tenure.holder in (None, session.node) else "expired"
        logger.debug(
            "%s: requested the lock, because it was %s (%s): %s", name, why, tenure, outcome.verdict.value
        )
        if outcome.verdict in (Verdict.WON, Verdict.TRANSFERRED):
            return _LockAttempt(outcome.tenure)
        return _LockAttempt()

    def _has_lapsed(self, session: Session, name: str, tenure: Tenure) -> bool:
        """Return whether another node's lock depends on a lease that has expired."""
        if self._watch.term != tenure.term:
            self._watch = HolderWatch(tenure.term, self._spec.bounds)
        if not tenure.kind.expires:
            return False
        return self._watch.evaluate(session, name, tenure, _query_deadline()) is LeaseVerdict.LAPSED

    def _confirm(self, session: Session, name: str, tenure: Tenure) -> HeldRole | None:
        """Record a lease, and have a quorum confirm the lock. Returns None if the tenure is over."""
        held = HeldRole(
            spec=self._spec._replace(role=name),
            client=self._client,
            node=session.node,
            tenure=tenure,
            voter_list=session.voter_list(),
            lock=cast(RunLock, None),  # a work lock has no run file
            confirmed_s=boottime_s(),
        )
        current = held.confirm(session, _query_deadline())
        if not held.is_held_in(current):
            logger.debug("%s: lost term %d, because a quorum reports %s", name, tenure.term, current)
            return None
        logger.debug(
            "%s: acquired the lock, because a quorum recorded its lease and reports %s", name, current
        )
        return held


def free(session: Session, name: str, reason: str) -> None:
    """Recall a lock without marking it as released, since the service may still be on another node."""
    outcome = session.recall(name, holder=session.node, final=True, reason=reason, deadline=_query_deadline())
    check_released(session, name, outcome)
    if outcome.tenure is not None and outcome.verdict is Verdict.RECALLED:
        logger.debug(
            "%s: released the lock, because this node held it without running the service: %s", name, reason
        )
        session.leases.note_end(name, outcome.tenure.term - 1, session.voter_list().polity)


def is_in_use(session: Session, name: str, lock: Tenure, deadline: Deadline) -> bool:
    """Return whether this tenure's holder has finished waiting for all previous holders. Raises NoQuorum.

    Pinning and unpinning start new terms while the service runs, so the lease may be from an earlier term.
    """
    leases = session.leases.latest(name, deadline=deadline)
    latest = max(leases, key=lambda lease: lease.term)
    if latest.term == lock.term:
        return True
    return latest.node == lock.holder and not any(lease.older_s for lease in leases)


def node_with_work(session: Session, name: str, lock: Tenure, deadline: Deadline) -> str | None:
    """Return the node on which the service may still be running, given this work lock. Raises NoQuorum."""
    if lock.holder is not None and not lock.kind.expires:
        return lock.holder
    vacancy = lock if lock.is_vacant else lock.emptied(b"")
    wait = wait_for_runs(session, name, vacancy, ended_up_to=0, deadline=deadline)
    if not wait.left_s:
        return None
    return wait.node or lock.holder


def strays(session: Session, roles: Collection[str], deadline: Deadline) -> Iterator[tuple[str, str]]:
    """Yield each role and node where the supervisor cannot stop a resource, with or without the lock."""
    for role in roles:
        for node, why in merged_notes(session, role, deadline).items():
            if why.startswith(STILL_HERE):
                yield role, node


def blocking(session: Session, seat: str, deadline: Deadline) -> Tenure | None:
    """Return the tenure of the work lock if it is blocking the seat, or None. Raises PolityError."""
    name = lock_of(seat)
    lock = session.tenure_of(name, deadline=deadline)
    if lock.is_vacant or not node_with_work(session, name, lock, deadline):
        return None
    role = session.tenure_of(session.name_of(seat, deadline=deadline), deadline=deadline)
    leases = session.leases.latest(seat, deadline=deadline)
    is_renewed = any(lease.left_s and lease.term == role.term for lease in leases)
    if role.holder == lock.holder and is_renewed:
        return None
    return lock


def unblock(session: Session, name: str, lock: Tenure, deadline: Deadline) -> bool:
    """Free a lock at an operator's request. Returns False if that tenure had ended. Raises PolityError.

    The lock is not marked as released. If the operator is wrong, a watchdog therefore still resets the old
    node before another one starts the service.
    """
    with session.changing_work_locks():
        outcome = session.recall(name, term=lock.term, reason=UNBLOCKED + session.node, deadline=deadline)
    check_released(session, name, outcome)
    return outcome.verdict is Verdict.RECALLED


def _query_deadline() -> Deadline:
    return Deadline(QUERY_TIMEOUT_S)

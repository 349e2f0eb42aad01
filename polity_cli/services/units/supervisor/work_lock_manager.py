"""Acquires, renews and releases the work lock, which this node holds until its resources have stopped."""

from collections.abc import Callable
from contextlib import suppress
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.core.consensus import endings
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.errors import Busy, NotFounded, PolityError
from polity_cli.roles.run import pins, reasons
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holding.renewals import Renewals
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.roles.run.work_lock import WorkLock
from polity_cli.services.units.fences.interface import FenceTiming, Fencing
from polity_cli.services.units.supervisor.background_tasks import Task
from polity_cli.services.units.supervisor.double_mounts import DoubleMounts
from polity_cli.services.units.supervisor.leases import lease_of
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.rules.decision import RETRY_S
from polity_cli.services.units.supervisor.rules.facts import LockFacts
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop


class WorkLockManager:
    """Manages the work lock. Methods that return a `Task` prepare a background task without running it."""

    def __init__(self, node: NodeParts, double_mounts: DoubleMounts) -> None:
        self.renewals: Renewals | None = None
        self.has_killed = False
        """Whether the service was sent SIGKILL since the lock was last released."""
        self._node = node
        self._double_mounts = double_mounts
        self._must_release = False
        self._pinned_lock_name: str | None = None
        """The name of a lock that is still pinned to this node, although the service has stopped."""
        self._is_cluster_unknown = False
        self._pin_seen_s: dict[int, float] = {}
        """When the latest pin became known here, by its term."""
        self._wait_reason = ""
        self._failures = 0
        fence = node.armed_fence() or node.fence
        self.use_fence(fence, fence.armed_timeout_s())

    def use_fence(self, fence: Fencing, timeout_s: int) -> None:
        """Make the next lock's lease long enough for a watchdog with this timeout to reset the node."""
        node = self._node
        self.timeout_s = timeout_s
        self.bounds = fence.lock_bounds(node.spec.bounds, timeout_s)
        self._lock = WorkLock(node.spec, node.client, self.bounds, lapses=node.fence.lapses)

    def cover(self, deadline_s: float) -> FenceTiming:
        """Return the timing with which to arm or extend the fence, given the lock's deadline."""
        return FenceTiming(deadline_s - self.bounds.grace_s, self.bounds, self.timeout_s)

    def facts(self, role: Renewals | None) -> LockFacts:
        """Process the latest renewals, and return the lock's state. Pass `role` while running unpinned."""
        self._apply_renewals(role)
        return LockFacts(
            lease=lease_of(self.renewals) if self.renewals else None,
            lapses=self._node.fence.lapses,
            is_owed=self._must_release,
            is_kept_for_pin=self._pinned_lock_name is not None,
            lacks_polity=self._is_cluster_unknown,
            news=self._wait_reason,
            failures=self._failures,
        )

    def hold(self, held: HeldRole | None, *, is_inherited: bool = False, is_pinned: bool = False) -> None:
        """Start to renew this lock."""
        if held is None:
            return
        holder = held.new_holder(inf)
        holder.is_pinned = is_pinned
        holder.on_start(boottime_s())
        due = held.due_now() if is_inherited else held
        self._must_release = True
        self.renewals = Renewals(due, holder, self._node.waker.wake, self._continues_in)
        self.renewals.confirmer.start()

    def check_may_request(self, session: Session, seat: str) -> None:
        """Raise Busy if a pin or an earlier lock keeps this node from the seat. Any thread may call this."""
        name = lock_of(seat)
        if self._pinned_lock_name not in (None, name):
            raise Busy(f"another seat is pinned to {session.node}")
        with suppress(NotFounded):
            lock = session.tenure_of(name, deadline=Deadline(QUERY_TIMEOUT_S))
            if lock.is_pinned and lock.holder != session.node:
                raise Busy(f"{seat} is pinned to {lock.holder}")
            if self._is_cluster_unknown:
                raise Busy(f"{session.node} must first confirm to the voters that the service has stopped")

    def pin_on_request(self, session: Session, seat: str, request: Tenure) -> None:
        """Pin the work lock to this standby, as a disk pin requests. Raises Busy or another PolityError."""
        try:
            if not self._lock.pin_on_request(session, seat, request):
                raise Busy(
                    f"{seat} should be pinned here, but its work lock (the permission to run it) is not free"
                )
        finally:  # the lock may have been acquired despite an error, and must be released after the pin
            self._pinned_lock_name = lock_of(seat)
            self._node.waker.wake()

    def _apply_renewals(self, role: Renewals | None) -> None:
        """Process the latest renewals, and switch to a later tenure of the lock if this node holds it."""
        renewals = self.renewals
        if renewals is None:
            return
        renewals.step()
        renewals.holder.take_notices()  # discarded, because the role's `Holder` gives the same notices
        later = renewals.other_tenure
        if later is None or renewals.holder.lost:
            return
        if later.is_pinned and role is not None and self._may_have_moved(role, later):
            return
        logger.debug("%s: the work lock continues as %s", self._node.spec.role, later)
        self.renewals = renewals.continued_in(later)

    def _may_have_moved(self, role: Renewals, pin: Tenure) -> bool:
        """Return whether the role may have moved before the pin was decided, and request a renewal to check.

        A transfer that saw no pin has already reported success, so the pin must not take the role back.
        """
        if pin.term not in self._pin_seen_s:
            self._pin_seen_s = {pin.term: boottime_s()}
            role.confirmer.hurry()
        role.step()
        return not role.holder.lost and role.confirmed_s < self._pin_seen_s[pin.term]

    def _continues_in(self, tenure: Tenure) -> bool:
        """Return whether a tenure continues this node's lock through a pin or an unpin.

        Only this process proposes the final step, which gives the lock a lease again.
        """
        assert self.renewals is not None
        held = self.renewals.held
        is_own = tenure.holder == held.node and tenure.term > held.tenure.term
        is_after_pin = not (
            held.tenure.kind.expires or held.tenure.is_pinned or self.renewals.holder.is_pinned
        )
        return is_own and (not tenure.kind.expires or (is_after_pin and self._node.fence.lapses))

    # Acquiring the lock

    def taking(self, seat: str, timeout_s: int) -> Task:
        """Return a task that waits for the work lock of a seat. `timeout_s` is the fence's timeout."""

        def on_wait(why: str) -> None:
            if why != self._wait_reason:
                self._wait_reason = why
                self._node.waker.wake()

        self._is_cluster_unknown = False
        self.use_fence(self._node.fence, timeout_s)
        self._require_release()
        self._pinned_lock_name = None
        return Task(lambda stop: self._lock.take(seat, stop, on_wait), self.hold)

    def resuming(self) -> Task:
        """Renew the lock again, after a restart of this process or a time without a quorum."""
        lost = self.renewals
        removal = self._node.group.removal

        def resume(stop: Stop) -> HeldRole | None:
            try:
                if held := self._lock.resume(stop):
                    return held
                if lost and removal and self._lock.was_unblocked(lost.held, stop):
                    logger.debug(
                        "%s: skipping the failed stop commands, because the role was unblocked",
                        self._node.spec.role,
                    )
                    removal.forgive()
                self._double_mounts.watch(lease_of(lost) if lost else None, stop)
            except PolityError:
                stop.wait(RETRY_S)
            return None

        self._require_release()
        return Task(resume, self.hold)

    def restoring_lease(self) -> Task:
        """Propose a lock that can expire. Whatever the outcome, the deadline applies until the next pin."""
        assert self.renewals is not None
        renewals = self.renewals
        held = renewals.held

        def propose(stop: Stop) -> None:
            with suppress(PolityError), held.session(QUERY_TIMEOUT_S, Stop()) as session:
                outcome = pins.lease_again(session, held.spec.role, held.tenure, Deadline(QUERY_TIMEOUT_S))
                if outcome.tenure is not None:
                    renewals.put(-inf, outcome.tenure)
            stop.wait(RETRY_S)

        logger.debug(
            "%s: proposing a work lock that can expire, because all timers are running again",
            self._node.spec.role,
        )
        return Task(propose)

    def _require_release(self) -> None:
        self._must_release = True
        self._wait_reason = ""
        self._failures = 0

    # Releasing the lock

    def releasing(self, *, is_for_new_definition: bool) -> Task:
        """Release the lock after a verified stop, so that the next holder need not wait for its lease."""
        assert self.renewals is not None
        held = self.renewals.held
        # The role may keep its term, so only the lock's log can record a changed definition.
        reason = self._release_reason(endings.CHANGED if is_for_new_definition else reasons.WORK_GONE)
        return self._release_task(lambda: self._lock.release(held, reason))

    def freeing(self, afterwards: Callable[[], None]) -> Task:
        """Free whichever locks this node has, except a pinned one."""
        reason = self._release_reason(reasons.WORK_GONE)

        def free() -> str | None:
            kept = self._lock.clear(reason)
            afterwards()
            return kept

        return self._release_task(free)

    def awaiting_unpin(self) -> Task:
        """Wait for the unpin of a lock that this node kept.

        No other node can take it until it is released.
        """
        name = str(self._pinned_lock_name)

        def has_ended(stop: Stop) -> bool:
            while not stop.wait(RETRY_S):
                with suppress(PolityError), self._node.client.session(stop, QUERY_TIMEOUT_S) as session:
                    if not session.tenure_of(name, deadline=Deadline(QUERY_TIMEOUT_S)).is_pinned:
                        return True
            return False

        def on_result(has_ended: bool) -> None:
            if has_ended and self._pinned_lock_name == name and not self._must_release:
                self._require_release()

        return Task(has_ended, on_result)

    def awaiting_cluster(self) -> Task:
        """Wait until this node finds its cluster, whose voters may still record a lock that it held."""

        def is_found(stop: Stop) -> bool:
            while not stop.wait(RETRY_S):
                with suppress(PolityError), self._node.client.session(stop, QUERY_TIMEOUT_S) as session:
                    session.tenure_of(lock_of(self._node.spec.role), deadline=Deadline(QUERY_TIMEOUT_S))
                    return True
            return False

        def on_result(is_found: bool) -> None:
            if is_found and self._is_cluster_unknown and not self._must_release:
                self._require_release()

        return Task(is_found, on_result)

    def _release_reason(self, usual: str) -> str:
        return reasons.WORK_KILLED if self.has_killed else usual

    def _release_task(self, release: Callable[[], str | None]) -> Task:
        """Stop renewing, and try once to release. `release` returns the name of any lock that is kept."""
        lock = lease_of(self.renewals) if self.renewals else None

        def attempt(_: Stop) -> str | PolityError | None:
            if self._failures:
                self._node.ending.wait(RETRY_S)
            self._double_mounts.conclude(lock)
            try:
                return release()
            except PolityError as error:
                return error

        if self.renewals is not None:
            self.renewals.confirmer.stop()
            self.renewals = None
        return Task(attempt, self._on_released)

    def _on_released(self, result: str | PolityError | None) -> None:
        self._is_cluster_unknown = isinstance(result, NotFounded)
        if isinstance(result, NotFounded):  # do not wait: a standby may bootstrap the cluster
            result = None
        if isinstance(result, PolityError):
            self._wait_reason = str(result)
            self._failures += 1
            return
        self._pinned_lock_name = result
        self._must_release = False
        self._wait_reason = ""
        self._failures = 0
        self.has_killed = False

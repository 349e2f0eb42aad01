"""Decides when a waiting run renews or replaces its entry in the queue (`queue.py`)."""

from collections.abc import Callable
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.places import Place, RoleQueue
from polity_cli.core.operations.gate import Caller
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.roles.run.waiting.notifications import SeatNotifications
from polity_cli.roles.run.waiting.queue import OwnPlace
from polity_cli.roles.run.waiting.quorum_backoff import QuorumBackoff
from polity_cli.roles.run.waiting.seats import LONGEST_SLEEP_S, Seats
from polity_cli.roles.run.waiting.spread import StandbyBalancer
from polity_cli.roles.run.waiting.wait_limit import WaitLimit
from polity_cli.system.clock import Deadline, monotonic
from polity_cli.system.log import logger


class QueueMember:
    """Keeps one run in the queue, from `join` to `close`. All times are by `monotonic`."""

    def __init__(
        self,
        limit: WaitLimit,
        backoff: QuorumBackoff,
        notifications: SeatNotifications,
        max_interval_s: float,
    ) -> None:
        self.entry: OwnPlace | None = None
        self._limit = limit
        self._backoff = backoff
        self._notifications = notifications
        self._max_interval_s = max_interval_s
        self._balancer: StandbyBalancer | None = None
        """Set only while a single-seat service is queued. Other runs are never reordered."""
        self._eligible_s = -inf
        """When the node last passed its eligibility check."""

    @property
    def place(self) -> Place | None:
        return None if self.entry is None else self.entry.place

    def join(self, session: Session, seats: Seats, priority: int) -> None:
        self._notifications.close()
        self._eligible_s = monotonic()
        self.entry = OwnPlace(session, seats.spec.role, priority, seats.queue or RoleQueue())
        self._balancer = (
            StandbyBalancer(seats.spec.role) if seats.spec.is_service and seats.spec.seats == 1 else None
        )
        logger.debug(
            "%s: joining the queue with priority %d; lower numbers come first", seats.spec.role, priority
        )
        self._renew(session, self.entry, seats)
        # The first standby may want to move behind this one.
        if self._balancer is not None and seats.position.ahead:
            self.entry.wake_others(session)
        seats.is_outdated = seats.queue is not None
        if priority:
            seats.await_better_priorities(self._limit.deadline_s)

    def update_priority(self, session: Session, seats: Seats, priority: int) -> None:
        """Rejoin the queue if this run's priority has changed, unless the voters are unreachable."""
        if self.entry is None or self.entry.place.priority == priority or self._backoff.failures:
            return
        self.entry.leave(session)
        self.entry.close()
        self.join(session, seats, priority)

    def maintain(
        self, session: Session, seats: Seats, now_s: float, check_eligible: Callable[[], None]
    ) -> bool:
        """Check the node, renew the entry or move it back, if that is due. Return whether anything was."""
        renew_at_s = self._renew_at_s(seats)
        if self.entry is not None and now_s >= min(renew_at_s, self._eligible_s + LONGEST_SLEEP_S):
            check_eligible()
            self._eligible_s = monotonic()
            if now_s >= renew_at_s:
                self._renew(session, self.entry, seats)
            return True
        return self._move_back_for_balance(session, seats)

    def maintain_at_s(self, seats: Seats) -> float:
        """Return when the entry has to be renewed, or may have to move back."""
        return min(self._renew_at_s(seats), inf if self._balancer is None else self._balancer.wake_at_s)

    def close(self) -> None:
        """Forget the entry and its subscription, without telling the voters."""
        if self.entry is not None:
            self.entry.close()
        self._notifications.close()
        self.entry = None
        self._balancer = None

    def _move_back_for_balance(self, session: Session, seats: Seats) -> bool:
        """Move to the end of the queue if that balances the load (`spread.py`). Return whether it did."""
        if self._balancer is None or self.entry is None or seats.queue is None:
            return False
        if not self._balancer.should_step_back(session, seats):
            return False
        self._notifications.close()
        self.entry.step_back(seats.queue)
        self._renew(session, self.entry, seats)
        self.entry.wake_others(session)
        seats.is_outdated = True
        return True

    def _renew_at_s(self, seats: Seats) -> float:
        if self.entry is None:
            return inf
        return self.entry.renew_at_s(self._max_interval_s, seats.queue)

    def _renew(self, session: Session, place: OwnPlace, seats: Seats) -> None:
        with self._limit.admitted(session, Caller.OTHER):
            place.renew(session, seats.queue, Deadline(self._limit.limited(QUERY_TIMEOUT_S)))
        self._backoff.failures = 0
        seats.note_quorum(session.answer_s)

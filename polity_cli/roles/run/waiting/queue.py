"""Maintains a waiting run's entry in the role's queue (`core/consensus/places.py`), and computes its
position.
"""

import os
from contextlib import suppress
from functools import partial
from math import inf
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.places import NEAREST, Place, RoleQueue
from polity_cli.core.consensus.tenure import MAX_TERM, PAUSED
from polity_cli.core.operations.waiters import excerpt_of, queue_of
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import PolityError
from polity_cli.roles.run.run_locks import has_waiter, lock_number
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, monotonic, time

QUEUE_ENTRY_TTL_S = 90
"""The lifetime of a queue entry.

Each renewal costs a commit on every voter, and happens more than 30 s before the entry expires.
"""
_RENEW_IF_MISSING_S = 10.0
"""The delay before renewing an entry that a voter does not list.

The voter may have rebooted, but it may also be unable to store entries, so do not retry immediately.
"""
UNANSWERED_QUEUE_RETRY_S = 60.0
"""The retry delay for unanswered queue queries. More of them would only burden slow voters."""


class Position(NamedTuple):
    """The number of live waiters ahead of a run, and how many of them are on the same node."""

    ahead: int = 0
    here: int = 0


class QueueView:
    """The part of a role's queue that matters to one waiter on `node`. Its size is bounded.

    The view is kept when voters stop responding. Otherwise every waiter in an overloaded cluster would assume
    that it is first and start an election, which would keep the cluster overloaded.
    """

    def __init__(self, role: str, node: str) -> None:
        self._role = role
        self._own = Place(node, MAX_TERM, MAX_TERM, 0)
        """This run's entry. Until it has one, a placeholder that sorts last."""
        self._ahead: list[Place] = []
        self._skipped = 0
        """The number of additional entries ahead that the excerpt omits."""
        self._last_read_s = -inf
        self._excerpts_from_s = inf
        """When to start requesting excerpts instead of the whole queue. Infinite until the queue is long."""

    @property
    def is_known(self) -> bool:
        return self._last_read_s > -inf

    def read(
        self, session: Session, own: Place | None, deadline: Deadline, *, is_local: bool
    ) -> RoleQueue | None:
        """Return the queue near `own`, or None if no voter answers. Raises SerfError, LedgerError."""
        self._own = own or self._own
        excerpt = None
        if own is not None and not is_local:
            excerpt = self._ask_for_excerpt(session, own, deadline)
        excerpt = excerpt or self._excerpt_of_full_queue(session, deadline)
        if excerpt is None:
            return None
        queue, self._skipped = excerpt
        self._ahead = [place for place in queue.places if place.is_ahead_of(self._own)]
        self._last_read_s = monotonic()
        return queue

    def _ask_for_excerpt(
        self, session: Session, own: Place, deadline: Deadline
    ) -> tuple[RoleQueue, int] | None:
        if monotonic() < self._excerpts_from_s:
            return None
        excerpt = excerpt_of(session, self._role, own, deadline=deadline)
        if excerpt is None:
            self._excerpts_from_s = monotonic() + UNANSWERED_QUEUE_RETRY_S
        return excerpt

    def _excerpt_of_full_queue(self, session: Session, deadline: Deadline) -> tuple[RoleQueue, int] | None:
        full_queue = queue_of(session, self._role, deadline=deadline)
        if full_queue is None:
            return None
        if len(full_queue.places) > NEAREST and self._excerpts_from_s == inf:
            self._excerpts_from_s = -inf
        return full_queue.excerpt(self._own)

    def drop_expired_entries(self) -> None:
        """Drop entries that must have expired. Call this when a quorum replies but no queue is returned."""
        if monotonic() > self._last_read_s + QUEUE_ENTRY_TTL_S:
            self._ahead = []
            self._skipped = 0
            self._last_read_s = -inf

    def position(self, session: Session) -> Position:
        """Count the live waiters and pauses ahead, extrapolating for the unlisted ones. Raises SerfError."""
        if not self._ahead:
            return Position()
        status = session.status_of({place.node for place in self._ahead})
        status[PAUSED] = MemberStatus.ALIVE
        alive = [place for place in self._ahead if status.get(place.node) == MemberStatus.ALIVE]
        here = sum(place.node == self._own.node for place in alive)
        return Position(len(alive) + self._skipped * len(alive) // len(self._ahead), here)


class OwnPlace:
    """This run's queue entry, initially at the end of `queue`. The first `renew` sends it to the voters."""

    def __init__(self, session: Session, role: str, priority: int, queue: RoleQueue) -> None:
        address = own_address(session)
        number, self._socket = lock_number(session.namespace, session.node, role, agent=address)
        self._has_waiter = partial(has_waiter, session.namespace, session.node, role, agent=address)
        self.place = Place(session.node, priority, queue.next_ticket(time()), number)
        self._role = role
        self._renewed_s = -inf
        self._answered_request = 0
        """The latest liveness request from a drain that a renewal has answered."""

    def renew(self, session: Session, queue: RoleQueue | None, deadline: Deadline) -> None:
        """Record the entry with a quorum. It keeps its ticket even if it had expired. Raises PolityError."""
        session.leases.renew_place(self._role, self.place, QUEUE_ENTRY_TTL_S, deadline=deadline)
        self._renewed_s = monotonic()
        if queue is not None:
            self._answered_request = queue.question

    def step_back(self, queue: RoleQueue) -> None:
        """Move behind all waiters with the same priority. The next `renew` sends this to the voters."""
        self.place = self.place._replace(ticket=queue.next_ticket(time()))
        self._renewed_s = -inf

    def wake_others(self, session: Session) -> None:
        """Make the other waiters reread the queue.

        Agents send a notification only when a waiter leaves, so this pretends to leave with an older ticket.
        """
        earlier = self.place._replace(ticket=self.place.ticket - 2)
        with suppress(PolityError):
            session.leases.renew_place(self._role, earlier, 0, deadline=Deadline(ANSWER_S))

    def is_asked(self, queue: RoleQueue | None) -> bool:
        """Return whether a drain is waiting for this entry to be renewed
        (`services/maintenance/confirmation.py`).
        """
        return queue is not None and queue.question not in (0, self._answered_request)

    def renew_at_s(self, every_s: float, queue: RoleQueue | None) -> float:
        """Return when to renew: sooner if `queue` lacks this entry, and immediately if a drain asks."""
        if self.is_asked(queue):
            return -inf
        is_missing = queue is not None and self.place not in queue.places
        return self._renewed_s + (_RENEW_IF_MISSING_S if is_missing else every_s)

    def has_expired_local_waiter(self, queue: RoleQueue) -> bool:
        """Return whether another local waiter's entry has expired.

        That process may be suspended, and still receive the agent's notifications instead of this one.
        """
        placed = {place.number for place in queue.places if place.node == self.place.node}
        placed.add(self.place.number)
        return any(self._has_waiter(number) for number in range(len(placed) + 2) if number not in placed)

    def leave(self, session: Session) -> None:
        """Remove the entry from the queue. If that fails, it expires by itself."""
        with suppress(PolityError):
            session.leases.renew_place(self._role, self.place, 0, deadline=Deadline(ANSWER_S))

    def close(self) -> None:
        """Free the place's number for the next waiter on this node."""
        if self._socket is not None:
            os.close(self._socket)
            self._socket = None


def own_address(session: Session) -> str:
    """Return this node's Serf address, which distinguishes nodes with the same name on one machine."""
    return next((node.address for node in session.members() if node.name == session.node), "")

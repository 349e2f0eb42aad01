"""Defines a change of a role, and what an outbox knows about one sink."""

from collections import OrderedDict
from collections.abc import Iterable, Mapping
from itertools import count
from typing import NamedTuple

MAX_PENDING = 1000
"""Beyond this, a sink's oldest changes are dropped if a newer change of the same role is pending."""


class RoleChange(NamedTuple):
    """A report that a role has entered a new term.

    Attributes:
        polity: The cluster ID, in hex. Terms are comparable only within one cluster.
        role: The name of the role.
        term: The new term, which can be used as a fencing token.
        holder: The node that holds the role, or None if the role is vacant.
        previous_term: The term that was reported before this one, or 0. Any terms in between are unknown.
        seen: When the watcher saw the change, as an ISO 8601 time in UTC.
        node: The node on which the watcher runs.
        address: The holder's IP address in Serf at that time. None if the role is vacant or Serf does not
            know the holder.
        tags: The holder's Serf tags at that time. Empty in the same cases.
    """

    polity: str
    role: str
    term: int
    holder: str | None
    previous_term: int
    seen: str
    node: str
    address: str | None = None
    tags: Mapping[str, str] = frozendict()

    def data(self) -> dict[str, object]:
        """Convert the change for JSON output.

        Returns:
            The object that `polity watch --json` prints and a webhook receives.
        """
        return {
            "command": "watch",
            "role": self.role,
            "term": self.term,
            "holder": self.holder,
            "previous_term": self.previous_term,
            "seen": self.seen,
            "node": self.node,
            "polity": self.polity,
            "address": self.address,
            "tags": dict(self.tags),
        }


class SinkState:
    """The newest delivered term of each role, and the changes to deliver. No step reads all of either.

    If the sink `knows_all` roles, a role that is missing here is new, and is reported from term 1 on.
    """

    def __init__(
        self,
        delivered: Mapping[str, int] = frozendict(),
        pending: Iterable[RoleChange] = (),
        knows_all: bool = False,
    ) -> None:
        self.delivered = dict(delivered)
        self.knows_all = knows_all
        self.pending: OrderedDict[int, RoleChange] = OrderedDict()
        """The changes in the order of their delivery, by a rising number."""
        self._next_number = count()
        self._numbers: dict[str, list[int]] = {}
        """The numbers of each role's pending changes."""
        self._superseded: set[int] = set()
        """The numbers of the changes after which another change of the same role is pending."""
        for change in pending:
            self._append(change)

    def last_term(self, cluster_id: str, role: str) -> int | None:
        """Return the role's newest term, delivered or pending.

        0 means that the role had no term yet, None that the sink does not know the role.
        """
        for number in reversed(self._numbers.get(role, ())):
            if self.pending[number].polity == cluster_id:
                return self.pending[number].term
        return self.delivered.get(role, 0 if self.knows_all else None)

    def add(self, change: RoleChange) -> int:
        """Add a change, and return how many were dropped for MAX_PENDING. Each role keeps its newest one."""
        self._append(change)
        dropped = 0
        while len(self.pending) > MAX_PENDING and self._superseded:
            oldest = self._remove(min(self._superseded))
            following = self._numbers[oldest.role][0]
            # The gap between `previous_term` and `term` shows the receiver that a change is missing.
            self.pending[following] = self.pending[following]._replace(previous_term=oldest.previous_term)
            dropped += 1
        return dropped

    def mark_delivered(self, cluster_id: str, role: str, term: int, *, is_current: bool) -> None:
        """Remove a change if it is still pending. Its term is remembered if its cluster `is_current`."""
        if is_current:
            self.delivered[role] = max(term, self.delivered.get(role, 0))
        for number in self._numbers.get(role, ()):
            if (self.pending[number].polity, self.pending[number].term) == (cluster_id, term):
                self._remove(number)
                return

    def forget_terms(self) -> None:
        """Forget what was delivered, because it belongs to another cluster."""
        self.delivered = {}
        self.knows_all = False

    def _append(self, change: RoleChange) -> None:
        number = next(self._next_number)
        numbers = self._numbers.setdefault(change.role, [])
        self._superseded.update(numbers[-1:])
        numbers.append(number)
        self.pending[number] = change

    def _remove(self, number: int) -> RoleChange:
        change = self.pending.pop(number)
        numbers = self._numbers[change.role]
        numbers.remove(number)
        self._superseded -= {number, *numbers[-1:]}
        if not numbers:
            del self._numbers[change.role]
        return change

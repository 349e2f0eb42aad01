"""Represents the queue of processes that are waiting for a role. A `Place` is one entry in it.

A place is stored as a lease (`Renew`). Its name starts with a control character and cannot collide with a
role. The term of the lease is the place's ticket number.
Tickets are even; a waiter leaves by writing the next odd term with a duration of zero.

The queue only determines when a process requests the role. An incorrect queue affects latency and fairness,
but never safety.

A waiting pause has a place too, under the pseudo-node PAUSED (`services/maintenance/pause_place.py`).

A standby whose `only_if` fails has no place. It records the reason in a second, purely informational queue.
"""

import hashlib
from collections.abc import Iterable
from typing import NamedTuple

from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, VACANT, Tenure

PREFIX = "\x01"
AFTER_ALL = "\x02"
"""Sorts after the names of all places, and before the names of all roles."""
_HASH_LENGTH = 16
KEY_LENGTH = len(PREFIX) + _HASH_LENGTH
NEAREST = 8
"""The number of places ahead of a waiter that an excerpt lists.

The waiter uses them as a sample to estimate how many nodes have failed.
"""
ASKER = "(drain)"
"""The node name of the dummy place with which a drain asks the first waiters to renew their places.

Serf never reports this node as alive, so waiters of all versions skip it.
"""


class Place(NamedTuple):
    """The queue entry of a waiting process. `number` distinguishes the waiters on one node."""

    node: str
    priority: int
    ticket: int
    number: int

    @property
    def rank(self) -> tuple[int, int, str, int]:
        """The sort key. The place with the lowest rank is served first."""
        return self.priority, self.ticket, self.node, self.number

    @property
    def holder(self) -> str:
        """The node name that is stored in the lease."""
        return self.node

    def is_ahead_of(self, own: Place) -> bool:
        """Return whether this place is served before `own`.

        A stale place that an earlier waiter left under the same name as `own` does not count.
        """
        return self.rank < own.rank and self._replace(ticket=own.ticket) != own

    def name(self, role: str) -> str:
        """Return the name under which voters store the lease of this place."""
        return f"{key_of(role)}{_hash(self.node)} {self.priority} {self.number}"


class UnfitNote(NamedTuple):
    """The reason why a node's standbys are not eligible to take over.

    Voters store it as a place in the queue that `unfit_queue` names.
    """

    node: str
    why: str
    ticket: int

    @classmethod
    def of(cls, place: Place) -> UnfitNote:
        node, _, why = place.node.partition("\n")
        return cls(node, why, place.ticket)

    @property
    def holder(self) -> str:
        """The node name that is stored in the lease.

        It includes `why`, because it is the only text that a stored lease has.
        """
        return f"{self.node}\n{self.why}".encode()[:MAX_NODE_BYTES].decode(errors="ignore")

    def name(self, role: str) -> str:
        return Place(self.node, 0, self.ticket, 0).name(unfit_queue(role))


class RoleQueue(NamedTuple):
    """What one voter knows of a role and its waiters. It is a hint, which no quorum has confirmed.

    `tenure` is the newest tenure, decided or only proposed. The latest lease has `lease_term`, and expires in
    `lease_ms`. `places` are in serving order. `last_ticket` is at least the ticket of each place that was
    left.
    """

    tenure: Tenure = VACANT
    lease_term: int = 0
    lease_ms: int = 0
    last_ticket: int = 0
    places: tuple[Place, ...] = ()

    @property
    def question(self) -> int:
        """The ticket of a drain's latest request to renew places, or 0 if there is none."""
        return next((place.ticket for place in self.places if place.node == ASKER), 0)

    def next_ticket(self, now_s: float) -> int:
        """Return a ticket higher than all known ones.

        The time of day orders waiters that do not know of each other.
        """
        return 2 * max(self.last_ticket // 2 + 1, int(now_s * 1000))

    def excerpt(self, own: Place) -> tuple[RoleQueue, int]:
        """Return a shortened queue, and the number of places ahead of `own` that it omits.

        The queue keeps the places on the same node as `own`, and the nearest places ahead of it.
        """
        ahead = [place for place in self.places if place.node != own.node and place.is_ahead_of(own)]
        nearest = set(ahead[-NEAREST:])
        kept = tuple(place for place in self.places if place.node == own.node or place in nearest)
        return self._replace(places=kept), len(ahead) - len(nearest)


def key_of(role: str) -> str:
    """Return the common prefix of the names of all places for a role."""
    return PREFIX + _hash(role)


def unfit_queue(role: str) -> str:
    """Return the name of the queue for the `UnfitNote` entries of `role`. No role can have this name."""
    return f"{key_of(role)} unfit"


def news_of(role: str, tenure: Tenure) -> str:
    """Return the notification of a new tenure, prefixed with the role's key (`transport/news.py`)."""
    return f"{key_of(role)}{tenure.term} {tenure.holder or ''}"


def is_place(name: str) -> bool:
    return name.startswith(PREFIX)


def in_serving_order(leases: Iterable[tuple[str, str, int]]) -> tuple[Place, ...]:
    """Return the places that these active leases represent. Each lease is a name, a node and a term."""
    places = []
    for name, node, term in leases:
        _, *numbers = name.split(" ")
        if len(numbers) == 2 and all(
            digits.isascii() and digits.isdecimal() and len(digits) < 9 for digits in numbers
        ):
            places.append(Place(node, int(numbers[0]), term, int(numbers[1])))
    return tuple(sorted(places, key=lambda place: place.rank))


def _hash(name: str) -> str:
    return hashlib.sha256(name.encode()).hexdigest()[:_HASH_LENGTH]

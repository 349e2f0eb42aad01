"""Represents the queue of processes that are waiting for a role. A `Place` is one entry in it.

A place is stored as a lease (`Renew`), so that voters of earlier versions store it too. Its name starts with
a control character and cannot collide with a role. The term of the lease is the place's ticket number.
Tickets are even; a waiter leaves by writing the next odd term with a duration of zero.

The queue only determines when a process requests the role. An incorrect queue affects latency and fairness,
but never safety.

A standby whose `only_if` fails has no place. It records the reason in a second, purely informational queue.
"""

import hashlib
from collections.abc import Iterable
from typing import NamedTuple

from polity_cli.consensus.tenure import MAX_NODE_BYTES, VACANT, Tenure

PREFIX = "\x01"
AFTER_ALL = "\x02"
"""Sorts after the names of all places, and before the names of all roles."""
_HASH_LENGTH = 16
KEY_LENGTH = len(PREFIX) + _HASH_LENGTH
NEAREST = 8
"""How many of the places ahead an excerpt lists. They are a waiter's sample of how many nodes have failed."""
ASKER = "(drain)"
"""The node of the place by which a drain asks the first waiters to renew theirs. Serf never shows it alive,
so waiters of all versions pass it over."""


class Place(NamedTuple):
    """A waiting run. `number` tells the waiters of one node apart."""

    node: str
    priority: int
    ticket: int
    number: int

    @property
    def rank(self) -> tuple[int, int, str, int]:
        """The place with the lowest rank is served first."""
        return self.priority, self.ticket, self.node, self.number

    @property
    def holder(self) -> str:
        """The node of the lease."""
        return self.node

    def is_ahead_of(self, own: "Place") -> bool:
        """False also for the place that an earlier waiter has left under the name of `own`."""
        return self.rank < own.rank and self._replace(ticket=own.ticket) != own

    def name(self, role: str) -> str:
        """The name under which voters store the lease of this place."""
        return f"{key_of(role)}{_hash(self.node)} {self.priority} {self.number}"


class UnfitNote(NamedTuple):
    """Why the standbys on a node are unfit. Voters take it for a place in the queue of `unfit_queue`."""

    node: str
    why: str
    ticket: int

    @classmethod
    def of(cls, place: Place) -> "UnfitNote":
        node, _, why = place.node.partition("\n")
        return cls(node, why, place.ticket)

    @property
    def holder(self) -> str:
        """The node of the lease. It is the only text that all voters store and show, so it includes `why`."""
        return f"{self.node}\n{self.why}".encode()[:MAX_NODE_BYTES].decode(errors="ignore")

    def name(self, role: str) -> str:
        return Place(self.node, 0, self.ticket, 0).name(unfit_queue(role))


class RoleQueue(NamedTuple):
    """What one voter knows of a role and its waiters. It is a hint, which no quorum has confirmed.

    `tenure` is the newest tenure, decided or only proposed. The latest lease has `lease_term`, and is over in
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
        """The ticket of a drain's latest question; 0 if no drain asks."""
        return next((place.ticket for place in self.places if place.node == ASKER), 0)

    def next_ticket(self, now_s: float) -> int:
        """A ticket behind all known ones. The time of day orders waiters that do not know of each other."""
        return 2 * max(self.last_ticket // 2 + 1, int(now_s * 1000))

    def excerpt(self, own: Place) -> tuple["RoleQueue", int]:
        """Keep the places of the node of `own`, and the nearest ahead. Also counts the other places ahead."""
        ahead = [place for place in self.places if place.node != own.node and place.is_ahead_of(own)]
        nearest = set(ahead[-NEAREST:])
        kept = tuple(place for place in self.places if place.node == own.node or place in nearest)
        return self._replace(places=kept), len(ahead) - len(nearest)


def key_of(role: str) -> str:
    """The start of the names of all places for a role."""
    return PREFIX + _hash(role)


def unfit_queue(role: str) -> str:
    """A name that no role can have, whose queue has the notes of the unfit standbys of `role`."""
    return f"{key_of(role)} unfit"


def news_of(role: str, tenure: Tenure) -> str:
    """The key of a role, followed by what its waiters hear of a new tenure (`transport/news.py`)."""
    return f"{key_of(role)}{tenure.term} {tenure.holder or ''}"


def is_place(name: str) -> bool:
    return name.startswith(PREFIX)


def in_serving_order(leases: Iterable[tuple[str, str, int]]) -> tuple[Place, ...]:
    """The places that these running leases stand for. A lease is given by its name, node and term."""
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

"""A waiting run's place in the queue of its role (`consensus/places.py`)."""

import os
from contextlib import suppress
from functools import partial
from time import monotonic, time

from polity_cli.client.session import Session
from polity_cli.consensus.places import Place, RoleQueue
from polity_cli.errors import PolityError
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import ANSWER_S
from polity_cli.voter.run_locks import has_waiter, lock_number

_PLACE_S = 30
"""How long a place lasts without a renewal. In a longer queue it lasts a second for each waiter, which limits
the voters to three renewals a second."""


class OwnPlace:
    """A place behind all waiters in `queue`. The voters learn of it at the first `renew`."""

    def __init__(self, session: Session, role: str, priority: int, queue: RoleQueue) -> None:
        address = own_address(session)
        number, self._socket = lock_number(session.namespace, session.node, role, agent=address)
        self._has_waiter = partial(has_waiter, session.namespace, session.node, role, agent=address)
        self.place = Place(session.node, priority, queue.next_ticket(time()), number)
        self._role = role
        self.renew_at_s = 0.0

    def renew(self, session: Session, waiters: int, deadline: Deadline) -> None:
        """Raises NoQuorum, SerfError. A place that has lapsed comes back with its ticket."""
        lasts_s = max(_PLACE_S, waiters)
        session.renew_place(self._role, self.place, lasts_s, deadline=deadline)
        self.renew_at_s = monotonic() + lasts_s / 3

    def ahead_in(self, queue: RoleQueue) -> list[Place]:
        """The places before this one, except a place that an earlier waiter has left under the same name."""
        own = self.place
        return [it for it in queue.places if it.rank < own.rank and it._replace(ticket=own.ticket) != own]

    def has_lapsed_neighbour(self, queue: RoleQueue) -> bool:
        """Whether a waiter on this node has lost its place. If it is stopped, the agent wakes it in vain."""
        placed = {self.place.number, *(it.number for it in queue.places if it.node == self.place.node)}
        return any(self._has_waiter(number) for number in range(len(placed) + 2) if number not in placed)

    def leave(self, session: Session) -> None:
        """Tell the voters. If that fails, the place lapses."""
        with suppress(PolityError):
            session.renew_place(self._role, self.place, 0, deadline=Deadline(ANSWER_S))

    def close(self) -> None:
        """Free the place's number for the next waiter on this node."""
        if self._socket is not None:
            os.close(self._socket)
            self._socket = None


def own_address(session: Session) -> str:
    """This node's address in Serf, which tells nodes of the same name on one machine apart."""
    return next((node.address for node in session.members() if node.name == session.node), "")

"""Finds out for a drain or a rebalance whether a run on another node would take a role over.

A place in the queue proves little: its run may have died, or become unfit, a minute ago. But a run passes
`only_if` just before it renews its place. So the drain asks the first waiters to renew now (`places.ASKER`),
and watches their places. Waiters of earlier versions do not hear that, and renew within a minute.
"""

from collections.abc import Collection
from math import inf
from time import monotonic
from typing import NamedTuple

from polity_cli.client.queues import complete_places
from polity_cli.client.reports import read_reports, why_not_take_over
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.client.waiters import queue_of, waiting_nodes
from polity_cli.consensus.places import ASKER, Place, RoleQueue
from polity_cli.maintenance.patience import soon
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import ANSWER_S

_WATCHED = 3
"""Each place costs a query in each poll. A waiter that hears the question and is unfit leaves the queue."""
_QUESTION_S = 15
"""A waiter without news reads the queue within 10 s. An older reading of a place proves no recent renewal."""
_AGENTS_ASK_AGAIN_S = 2.5
"""Voters show whole seconds, so a renewal shows only if the one before is two seconds old."""
_HOOKS_ASK_AGAIN_S = 10.0
"""Hooks bear fewer queries."""


class _PlaceReading(NamedTuple):
    """When a voter was asked about a place, and when the place would lapse there at the latest."""

    asked_s: float = -inf
    lapses_s: float = inf


class Standbys:
    """The waiters for one seat, as a drain has seen them, or `only` those of one node."""

    def __init__(self, seat: str, only: str | None = None) -> None:
        self.nodes: list[str] = []
        """The nodes in the latest queue that are alive, fit and not drained."""
        self.unfit: dict[str, str] = {}
        """What the reports of the other nodes have against them."""
        self.reporting: set[str] = set()
        self._only = only
        role, _ = split_seat(seat)
        self._roles = [role] if role == seat else [role, seat]
        """A run waits for any seat of the role, or for this seat by its name."""
        self._readings: dict[tuple[str, Place, bytes], _PlaceReading] = {}
        """By role, place and voter."""
        self._asked_s = -inf

    def is_one_ready(self, session: Session, drained: Collection[str]) -> bool:
        """Return whether a waiter has renewed its place since the last call. Raises NoQuorum, SerfError."""
        places = self._read_places(session, drained)
        alive = waiting_nodes((place for _, place in places), session.members())
        self.nodes = self._fit_nodes(session, alive)
        watched = [(role, place) for role, place in places if place.node in self.nodes][:_WATCHED]
        if any(self._is_renewed(session, role, place) for role, place in watched):
            return True
        again_s = _AGENTS_ASK_AGAIN_S if session.has_agent else _HOOKS_ASK_AGAIN_S
        if watched and monotonic() >= self._asked_s + again_s:
            for role in {role for role, _ in watched}:
                ask_to_renew(session, role)
            self._asked_s = monotonic()
        return False

    @property
    def obstacle(self) -> str:
        """Why none is ready, as the end of a sentence about the role."""
        if self.nodes:
            return f"stays until {' or '.join(self.nodes[:_WATCHED])} confirms that it can take over"
        lack = f"has no standby on {self._only}" if self._only else "has no other standby"
        if not self.unfit:
            return lack
        causes = [f"{node} is unfit, because {why}" for node, why in self.unfit.items()]
        return f"{lack} ({'; '.join(causes[:_WATCHED])})"

    def _read_places(self, session: Session, drained: Collection[str]) -> list[tuple[str, Place]]:
        """Return the places that count, each with the role in whose queue it is."""
        places = []
        expected = {self._only} if self._only else set()
        for role in self._roles:
            queue = queue_of(session, role, deadline=Deadline(ANSWER_S)) or RoleQueue()
            found = complete_places(session, role, queue.places, expected, Deadline(ANSWER_S))
            expected.difference_update(place.node for place in found)
            places += [(role, place) for place in found if place.node not in drained]
        return [(role, place) for role, place in places if self._only in (None, place.node)]

    def _fit_nodes(self, session: Session, nodes: list[str]) -> list[str]:
        self.unfit = {}
        for node, report in read_reports(session, nodes, roles=self._roles, fresh_s=ANSWER_S).items():
            if why := why_not_take_over(report, self._roles):
                self.unfit[node] = why
            if any(work.is_running for work in report.work):
                self.reporting.add(node)
        return [node for node in nodes if node not in self.unfit]

    def _is_renewed(self, session: Session, role: str, place: Place) -> bool:
        """Return whether a place lasts longer than at a recent reading.

        Each voter is compared with itself, because another voter may have missed an earlier renewal.
        """
        asked_s = monotonic()
        is_renewed = False
        for lease in session.place_leases(role, place, deadline=soon()):
            left_s = lease.left_s if lease.term == place.ticket else 0
            before = self._readings.get((role, place, lease.voter), _PlaceReading())
            self._readings[role, place, lease.voter] = _PlaceReading(asked_s, monotonic() + left_s)
            lasts_until_s = asked_s + left_s - 1  # voters round up
            if asked_s < before.asked_s + _QUESTION_S and lasts_until_s > max(before.lapses_s, asked_s):
                is_renewed = True
        return is_renewed


def ask_to_renew(session: Session, role: str) -> None:
    """Ask the first waiters to renew their places.

    Each question has a new ticket. The tickets are low, so the place is ahead of all waiters.
    """
    place = Place(ASKER, 0, 0, 0)
    last = max(lease.term for lease in session.place_leases(role, place, deadline=soon()))
    session.renew_place(role, place._replace(ticket=last + 2), _QUESTION_S, deadline=soon())

"""Asks the standbys to confirm that they can take over, before a drain or rebalance stops a service.

A place in the queue proves little, because its process may have died or become ineligible up to a minute ago.
However, a standby runs its `only_if` check just before it renews its place. This module therefore asks the
first standbys to renew now (`places.ASKER`), and waits for a renewal. A standby that misses the request
renews within a minute anyway.
"""

from math import inf
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.places import ASKER, Place
from polity_cli.monitoring.view.standbys import standbys
from polity_cli.monitoring.view.view import View
from polity_cli.services.maintenance.retry_loop import operation_deadline
from polity_cli.system.clock import monotonic

_MAX_POLLED = 3
"""How many queue entries to watch.

Each costs one query per poll. A standby that is not eligible leaves the queue when it sees the request.
"""
_REQUEST_VALID_S = 15
"""How long a renewal request, and a reading of a queue entry, stay valid.

A standby reads the queue within 10 s even if it is not notified. An older reading cannot prove that a renewal
was recent.
"""
_AGENTS_ASK_AGAIN_S = 2.5
"""The interval between renewal requests if the voters are agents.

Voters report whole seconds, so a renewal is visible only if the previous one is two seconds old.
"""
_HOOKS_ASK_AGAIN_S = 10.0
"""The interval if the voters run as hooks, which can handle fewer queries."""


class _PlaceReading(NamedTuple):
    """The time when a voter was asked about a queue entry, and the entry's latest expiry on that voter."""

    asked_s: float = -inf
    lapses_s: float = inf


class StandbyConfirmation:
    """Waits for an eligible standby of a seat to confirm that it is ready.

    If `only` is set, only the standby on that node counts.
    """

    def __init__(self, seat: str, only: str | None = None) -> None:
        self.nodes: list[str] = []
        """The eligible standbys in the latest view."""
        self._ineligible_reasons: dict[str, str] = {}
        self._seat = seat
        self._only_node = only
        self._readings: dict[tuple[str, Place, bytes], _PlaceReading] = {}
        """The latest reading for each role, queue entry and voter."""
        self._asked_s = -inf

    def poll_for_ready_standby(self, session: Session, view: View) -> bool:
        """Return whether a waiter has renewed its place since the last call. Raises NoQuorum, SerfError."""
        candidates = [
            eligibility
            for eligibility in standbys(view, self._seat).values()
            if self._only_node in (None, eligibility.node)
        ]
        self.nodes = [eligibility.node for eligibility in candidates if eligibility.is_waiting]
        self._ineligible_reasons = {
            eligibility.node: eligibility.why for eligibility in candidates if eligibility.is_unfit
        }
        places = [(role, place) for role in view.names_of(self._seat) for place in view.queues.get(role, ())]
        watched = [(role, place) for role, place in places if place.node in self.nodes][:_MAX_POLLED]
        if any(self._is_renewed(session, role, place) for role, place in watched):
            return True
        ask_interval_s = _AGENTS_ASK_AGAIN_S if session.has_agent else _HOOKS_ASK_AGAIN_S
        if watched and monotonic() >= self._asked_s + ask_interval_s:
            for role in {role for role, _ in watched}:
                ask_to_renew(session, role)
            self._asked_s = monotonic()
        return False

    @property
    def obstacle(self) -> str:
        """The reason why no standby is ready, worded to follow the role's name."""
        if self.nodes:
            return f"cannot move until {' or '.join(self.nodes[:_MAX_POLLED])} confirms that it can take over"
        problem = f"has no standby on {self._only_node}" if self._only_node else "has no other standby"
        if not self._ineligible_reasons:
            return problem
        causes = [f"{node} is not eligible, because {why}" for node, why in self._ineligible_reasons.items()]
        return f"{problem} ({'; '.join(causes[:_MAX_POLLED])})"

    def _is_renewed(self, session: Session, role: str, place: Place) -> bool:
        """Return whether a queue entry now expires later than it did at a recent reading.

        Each voter is compared with itself, because another voter may have missed an earlier renewal.
        """
        asked_s = monotonic()
        is_renewed = False
        for lease in session.leases.latest_of_place(role, place, deadline=operation_deadline()):
            left_s = lease.left_s if lease.term == place.ticket else 0  # other terms are not this entry
            before = self._readings.get((role, place, lease.voter), _PlaceReading())
            # The voter answered at some time between `asked_s` and now. So that a slow reply cannot pass for
            # a renewal, compare the earliest possible expiry with the latest possible one of `before`.
            self._readings[role, place, lease.voter] = _PlaceReading(asked_s, monotonic() + left_s)
            lasts_until_s = asked_s + left_s - 1  # voters round up
            if asked_s < before.asked_s + _REQUEST_VALID_S and lasts_until_s > max(before.lapses_s, asked_s):
                is_renewed = True
        return is_renewed


def ask_to_renew(session: Session, role: str) -> None:
    """Ask the first waiters to renew their places.

    The request is itself a queue entry, with a new ticket each time. Its ticket is low, so it sorts ahead of
    all waiters.
    """
    place = Place(ASKER, 0, 0, 0)  # priority 0 sorts first; the lookup needs no ticket
    leases = session.leases.latest_of_place(role, place, deadline=operation_deadline())
    last = max(lease.term for lease in leases)
    # Add 2, because an odd term would mean that the entry has left the queue (`core/consensus/places.py`).
    session.leases.renew_place(
        role, place._replace(ticket=last + 2), _REQUEST_VALID_S, deadline=operation_deadline()
    )

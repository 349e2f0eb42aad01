"""Finds out for a drain whether a run on another node would take a role over.

A place in the queue proves little: its run may have died, or become unfit, a minute ago. But a run passes
`only_if` just before it renews its place. So the drain asks the first waiters to renew now (`places.ASKER`),
and watches their places. Waiters of earlier versions do not hear that, and renew within a minute.
"""

from collections.abc import Collection
from math import inf
from time import monotonic

from polity_cli.client.reports import read_reports, why_not_take_over
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.client.waiters import queue_of, waiting_nodes
from polity_cli.consensus.places import ASKER, Place
from polity_cli.maintenance.patience import soon
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import ANSWER_S

_WATCHED = 3
"""Each place costs a query in each poll. A waiter that hears the question and is unfit leaves the queue."""
_QUESTION_S = 15
"""A waiter without news reads the queue within 10 s. An older reading of a place proves no recent renewal."""
_AGENTS_ASK_AGAIN_S, _HOOKS_ASK_AGAIN_S = 2.5, 10.0
"""Voters show whole seconds, so a renewal shows only if the one before is two seconds old."""


class Standbys:
    """The waiters for one seat, as a drain has seen them, or `only` those of one node."""

    def __init__(self, seat: str, only: str | None = None) -> None:
        self.nodes: list[str] = []
        """The nodes in the latest queue that are alive, fit and not drained."""
        self.unfit: dict[str, str] = {}
        """What the reports of the other nodes have against them."""
        self.reporting: set[str] = set()
        self._only = only
        self._queues = dict.fromkeys((split_seat(seat)[0], seat))
        self._ends: dict[tuple[str, Place, bytes], tuple[float, float]] = {}
        """For each place and voter: when it was read, and when it would lapse at the latest."""
        self._asked_s = -inf

    def is_one_ready(self, session: Session, drained: Collection[str]) -> bool:
        """Whether a waiter has renewed its place since the last call. Raises NoQuorum, SerfError."""
        places = []
        for role in self._queues:
            queue = queue_of(session, role, deadline=Deadline(ANSWER_S))
            places += [(role, it) for it in (queue.places if queue else ()) if it.node not in drained]
        if self._only is not None:
            places = [(role, place) for role, place in places if place.node == self._only]
        self.nodes = self._fit(session, waiting_nodes((place for _, place in places), session.members()))
        watched = [(role, place) for role, place in places if place.node in self.nodes][:_WATCHED]
        if any(self._is_renewed(session, *it) for it in watched):
            return True
        again_s = _AGENTS_ASK_AGAIN_S if session.has_agent else _HOOKS_ASK_AGAIN_S
        if watched and monotonic() >= self._asked_s + again_s:
            for role in {role for role, _ in watched}:
                ask_to_renew(session, role)
            self._asked_s = monotonic()
        return False

    def _fit(self, session: Session, nodes: list[str]) -> list[str]:
        self.unfit = {}
        for node, report in read_reports(session, nodes, roles=self._queues, fresh_s=ANSWER_S).items():
            if why := why_not_take_over(report, self._queues):
                self.unfit[node] = why
            if any(it.is_running for it in report.work):
                self.reporting.add(node)
        return [node for node in nodes if node not in self.unfit]

    @property
    def obstacle(self) -> str:
        """Why none is ready, as the end of a sentence about the role."""
        if self.nodes:
            return f"stays until {' or '.join(self.nodes[:_WATCHED])} confirms that it can take over"
        causes = "; ".join(
            f"{node} is unfit, because {why}" for node, why in [*self.unfit.items()][:_WATCHED]
        )
        return f"has no other standby{causes and f' ({causes})'}"

    def _is_renewed(self, session: Session, role: str, place: Place) -> bool:
        """Compare each voter with itself, because another voter may have missed an earlier renewal."""
        asked_s, is_renewed = monotonic(), False
        for lease in session.place_leases(role, place, deadline=soon()):
            left_s = lease.left_s if lease.term == place.ticket else 0
            read_s, end_s = self._ends.get((role, place, lease.voter), (-inf, inf))
            self._ends[role, place, lease.voter] = asked_s, monotonic() + left_s
            is_renewed |= asked_s < read_s + _QUESTION_S and asked_s + left_s - 1 > max(end_s, asked_s)
        return is_renewed


def ask_to_renew(session: Session, role: str) -> None:
    """Ask the first waiters to renew their places.

    Each question has a new ticket. The tickets are low, so the place is ahead of all waiters.
    """
    place = Place(ASKER, 0, 0, 0)
    last = max(lease.term for lease in session.place_leases(role, place, deadline=soon()))
    session.renew_place(role, place._replace(ticket=last + 2), _QUESTION_S, deadline=soon())

"""Follows all seats of a role, like `hints.py`. The places of all waiters are in the queue of seat 1."""

from collections.abc import Sequence
from math import inf
from time import monotonic

from polity_cli.client.seats import read_seats
from polity_cli.client.session import Session
from polity_cli.client.waiters import queue_of
from polity_cli.config.settings import Settings
from polity_cli.consensus.places import RoleQueue
from polity_cli.run.hints import Hints
from polity_cli.system.clock import Deadline


class SeatHints(Hints):
    """`names` are the seats, the first one first. Only a run that `takes_over` needs their leases."""

    def __init__(self, settings: Settings, node: str, names: Sequence[str], *, takes_over: bool) -> None:
        super().__init__(settings, node, *names)
        self._takes_over = takes_over
        self._queues: dict[str, RoleQueue] = {}
        self._lease_until_s: dict[str, float] = {}
        """For the seats whose leases ran when they were last read."""

    def of(self, role: str) -> RoleQueue | None:
        return self.queue if role == self.role or self.queue is None else self._queues.get(role)

    def _read(self, session: Session, deadline: Deadline) -> None:
        super()._read(session, deadline)
        if self.queue is None:
            self._lease_until_s.clear()
        elif self._is_local:
            for role in self._seats:
                self._note(role, queue_of(session, role, deadline=deadline))
        else:
            self._ask_voters(session, deadline)

    def _ask_voters(self, session: Session, deadline: Deadline) -> None:
        """Ask for one list, and about a single seat only if its lease may be over."""
        for _, role, tenure in read_seats(session, self.role, 1 + len(self._seats), deadline).seats[1:]:
            if not (self._takes_over and tenure.is_of_a_run):
                self._note(role, RoleQueue(tenure))
            elif monotonic() >= self._lease_until_s.get(role, 0) or self._queues[role].tenure != tenure:
                self._note(role, queue_of(session, role, deadline=deadline))

    def _note(self, role: str, queue: RoleQueue | None) -> None:
        self._lease_until_s.pop(role, None)
        self._queues.pop(role, None)
        if queue is not None:
            self._queues[role] = queue
            if queue.lease_ms:
                self._lease_until_s[role] = monotonic() + queue.lease_ms / 1000

    def _due_s(self, ahead: int) -> float:
        lease_until_s = min(self._lease_until_s.values(), default=inf) if self._takes_over else inf
        return min(super()._due_s(ahead), lease_until_s)

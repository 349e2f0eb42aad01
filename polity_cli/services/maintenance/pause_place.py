"""Puts a waiting pause at the front of a lock's queue, so that the waiters leave the next vacancy to it."""

from contextlib import suppress
from math import inf

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import PolityError
from polity_cli.services.maintenance.retry_loop import operation_deadline
from polity_cli.system.clock import Deadline, monotonic, uniform

_LASTS_S = 15
"""The place's lifetime. For this long, a killed pause delays each handover by the time of one election."""
_RENEW_EVERY_S = 5.0
"""This leaves time for a slow attempt of the pause. Each renewal costs a commit on every voter."""
_FIRST_TICKET = 2
_NUMBERS = 1_000_000


class PausePlace:
    """The queue entry of one pause.

    It belongs to the pseudo-node PAUSED, which is no member of Serf and so never counts as a standby. The
    entry outlives a killed pause, so a waiter ignores it in its last attempt (`roles/run/waiting/waiter.py`).
    """

    def __init__(self) -> None:
        self._role = ""
        self._place: Place | None = None
        self._renewed_s = -inf

    def keep(self, session: Session, role: str) -> None:
        """Join the queue, or renew the place if that is due. Raises PolityError."""
        if self._place is None:
            self._role = role
            # With a random number, one of two pauses can leave without removing the other's place.
            self._place = Place(PAUSED, 0, _FIRST_TICKET, int(uniform(0, _NUMBERS)))
        if monotonic() >= self._renewed_s + _RENEW_EVERY_S:
            session.leases.renew_place(role, self._place, _LASTS_S, deadline=operation_deadline())
            self._renewed_s = monotonic()

    def leave(self, client: Client) -> None:
        """Leave the queue. If that fails, the place expires by itself."""
        if self._place is None:
            return
        # The session is a new one, because those of an interrupted pause send nothing more.
        with suppress(PolityError), client.session() as session:
            session.leases.renew_place(self._role, self._place, 0, deadline=Deadline(ANSWER_S))

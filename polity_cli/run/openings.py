"""For which seat of its role a waiter stands, and when. A role without `--max` has one seat.

A seat is *open* if it is vacant, if this node holds it and no run uses it, or if the waiter would take it
over and the holder's lease seems over. With f seats open, the first f waiters stand at once, each for another
seat. The next f waiters stand a turn later, so a dead waiter costs one turn. Nobody is handed a seat, so a
wrong queue cannot give it to two.
"""

from collections.abc import Sequence
from math import inf
from time import monotonic
from typing import NamedTuple

from polity_cli.client.session import Session
from polity_cli.consensus.places import Place, RoleQueue
from polity_cli.consensus.tenure import Tenure
from polity_cli.run.hints import Hints
from polity_cli.run.job import Job
from polity_cli.run.queue import own_address
from polity_cli.voter.run_locks import has_runner


class SeatNews:
    """What a run knows of one seat. All times are by `monotonic`."""

    def __init__(self, number: int, role: str) -> None:
        self.number = number
        self.role = role
        self.tenure: Tenure | None = None
        """The seat's tenure by the latest news, from a hint or from a quorum."""
        self.open_since_s = inf
        self.not_before_s = 0.0
        self._hinted: Tenure | None = None
        self._tenure_since_s = 0.0

    def note(self, tenure: Tenure) -> None:
        if tenure != self.tenure:
            if self.tenure is not None:
                self.not_before_s = 0.0
            self.tenure, self._tenure_since_s, self.open_since_s = tenure, monotonic(), inf

    def note_hint(self, hint: RoleQueue | None) -> None:
        if hint is not None and hint.tenure != self._hinted:
            self._hinted = hint.tenure
            if self.tenure is None or hint.tenure.term >= self.tenure.term:
                self.note(hint.tenure)

    def is_held_by(self, node: str | None) -> bool:
        return self.tenure is not None and self.tenure.holder == node

    def check_open(self, session: Session, job: Job, hints: Hints) -> bool:
        """Whether the seat is open now. Keeps `open_since_s` up to date."""
        tenure, hint, now_s = self.tenure, hints.of(self.role), monotonic()
        if tenure is None:
            return False
        if tenure.has_had(job.slot):
            is_open = True  # the attempt reports that the slot is used
        elif tenure.holder == session.node:
            is_open = not is_in_use(session, self.role)
        elif job.takes_over and tenure.is_of_a_run and hint is not None:
            if hint.lease_term >= tenure.term:
                is_open = not hint.lease_ms
            else:  # the holder is starting, or waits for that lease; or this voter has missed the holder's
                is_open = now_s >= self._tenure_since_s + (
                    job.bounds.lease_s if hint.lease_ms else hints.turn_s
                )
        else:
            is_open = tenure.is_vacant or (job.takes_over and tenure.is_of_a_run)
        self.open_since_s = min(self.open_since_s, now_s) if is_open else inf
        return is_open


class Opening(NamedTuple):
    """A waiter should stand for this seat at this time, if nothing changes."""

    due_s: float
    seat: int


def next_opening(
    session: Session, job: Job, hints: Hints, seats: Sequence[SeatNews], ahead: list[Place], asked_s: float
) -> Opening:
    """The opening for a waiter behind the places `ahead`, which has last heard a quorum at `asked_s`."""
    opened = [seat for seat in seats if seat.check_open(session, job, hints)]
    if not opened:
        return Opening(inf, 1)
    if opened[0].tenure is not None and opened[0].tenure.has_had(job.slot):
        return Opening(opened[0].not_before_s, opened[0].number)
    # A seat that was just refused must not keep the waiter from the other seats.
    opened = [seat for seat in opened if seat.not_before_s <= monotonic()] or opened
    own = [seat for seat in opened if seat.is_held_by(session.node)]
    free = sorted((seat for seat in opened if seat not in own), key=lambda seat: not seat.is_held_by(None))
    ahead_here = sum(place.node == session.node for place in ahead)
    found = []
    if own:
        # Without a quorum's word, the hint may be older than the end of a run here.
        is_confirmed = asked_s > own[ahead_here % len(own)].open_since_s
        found.append(_opening(own, ahead_here, ahead_here if is_confirmed else len(ahead), hints.turn_s))
    if free and ahead_here >= len(own):
        found.append(_opening(free, len(ahead), len(ahead), hints.turn_s))
    return min(found)


def _opening(seats: Sequence[SeatNews], index: int, ahead: int, turn_s: float) -> Opening:
    seat = seats[index % len(seats)]
    return Opening(max(seat.open_since_s + ahead // len(seats) * turn_s, seat.not_before_s), seat.number)


def is_in_use(session: Session, role: str) -> bool:
    """Whether a run on this node has the lock of this seat."""
    return has_runner(session.namespace, session.node, role, agent=own_address(session))

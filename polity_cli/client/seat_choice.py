"""Chooses which seats to acquire or release when a role has several (`seats.py`)."""

from collections.abc import Callable
from functools import partial

from polity_cli.client.explain import gone_word
from polity_cli.client.seats import Seat, Seating, read_seats, seat_names, seats_to_request
from polity_cli.client.session import Session
from polity_cli.consensus.operation import Outcome, Verdict
from polity_cli.system.clock import Deadline

Operation = Callable[..., Outcome]
"""An operation of a session, called with the name of a seat, a `deadline` and `retry`."""


class SeatChoice:
    """Runs an operation seat by seat. `seating` is the latest state, and `changed` lists the successes."""

    def __init__(self, session: Session, role: str, seats: int, operation: Operation) -> None:
        self.seating = Seating(role, [])
        self.changed: list[Seat] = []
        self.name = role
        """The seat that the latest outcome is about."""
        self._session = session
        self._count = seats
        self._operation = operation

    def elect(self, role: str, *, deadline: Deadline, retry: bool, take_over: bool = False) -> Outcome:
        """Win one seat, unless this node holds one.

        `take_over` also tries seats whose holders are gone, and passes the `holders` of all seats to the
        operation, which must then be `TakeOverElection.run`.
        """
        names = seat_names(self._session, role, self._count, deadline)
        self.seating = seats_to_request(self._session, role, names, deadline)
        operation = partial(self._operation, deadline=deadline, retry=retry)
        if take_over:
            operation = partial(operation, holders=[seat.tenure.holder for seat in self.seating.held])
        refusal = None
        for seat in self._seats_to_elect(take_over):
            outcome = self._run(operation, seat, (Verdict.WON, Verdict.HELD))
            if outcome.verdict is not Verdict.LOST:  # continuing after an unknown outcome could win two seats
                return outcome
            refusal = outcome.refusal or refusal
        return outcome._replace(refusal=refusal)

    def resign(self, role: str, *, deadline: Deadline, retry: bool) -> Outcome:
        """Release all seats that this node holds."""
        names = seat_names(self._session, role, self._count, deadline)
        self.seating = read_seats(self._session, role, names, deadline)
        operation = partial(self._operation, deadline=deadline, retry=retry)
        resigned = None
        for seat in self._seats_to_resign():
            outcome = self._run(operation, seat, (Verdict.RECALLED,))
            if outcome.verdict is Verdict.RECALLED:
                resigned = seat.role, outcome
            elif outcome.verdict not in (Verdict.GUARD, Verdict.VACANT):
                return outcome
        if resigned is not None:
            self.name, outcome = resigned
        return outcome

    def _seats_to_elect(self, take_over: bool) -> list[Seat]:
        """Return this node's seats, then the vacant ones. If there are none, return one to get its error."""
        vacant = [seat for seat in self.seating.seats if seat.tenure.is_vacant]
        candidates = [*self._own_seats(), *vacant]
        if take_over:
            members = self._session.members()
            candidates += [seat for seat in self.seating.held if gone_word(seat.tenure, members)]
        if self.seating.is_paused or not candidates:
            return self.seating.seats[:1]
        return candidates

    def _seats_to_resign(self) -> list[Seat]:
        """Return this node's seats. If it has none, return another seat to get its error."""
        if own := self._own_seats():
            return own
        others = self.seating.held or self.seating.seats
        return others[:1]

    def _own_seats(self) -> list[Seat]:
        return [seat for seat in self.seating.seats if seat.tenure.holder == self._session.node]

    def _run(self, operation: Operation, seat: Seat, success_verdicts: tuple[Verdict, ...]) -> Outcome:
        self.name = seat.role
        outcome = operation(seat.role)
        if outcome.tenure is not None:
            seat = seat._replace(tenure=outcome.tenure)
            self.seating.seats[seat.number - 1] = seat
        if outcome.verdict in success_verdicts:
            self.changed.append(seat)
        return outcome

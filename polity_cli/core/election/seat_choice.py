"""Chooses which seats to acquire or release when a role has several (`operations/seats.py`)."""

from collections.abc import Callable

from polity_cli.core.client.explain import ADD_TAKE_OVER
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.election.request import ElectionRequest, ElectionResult
from polity_cli.core.election.steps import run_election
from polity_cli.core.operations.seats import Seat, Seating, all_held, read_seats, seat_names, seats_to_request
from polity_cli.system.clock import Deadline
lazy from polity_cli.core.election.take_over import TakeOver


class SeatChoice:
    """Requests or releases a role seat by seat. `seating` is the latest state; `changed` lists successes."""

    def __init__(self, session: Session, role: str, seats: int) -> None:
        self.seating = Seating(role, [])
        self.changed: list[Seat] = []
        self.name = role
        """The seat that the latest outcome is about."""
        self._session = session
        self._count = seats

    def elect(
        self, request: ElectionRequest, deadline: Deadline, take_over: TakeOver | None = None
    ) -> ElectionResult:
        """Win one seat, unless this node holds one. `take_over` also tries seats that others hold."""
        session = self._session
        names = seat_names(session, request.role, self._count, deadline)
        self.seating = seats_to_request(session, request.role, names, deadline)
        if take_over is not None:
            take_over.observe_also(seat.tenure.holder for seat in self.seating.held if seat.tenure.holder)
        refusal = None
        for seat in self._seats_to_elect(take_over):
            self.name = seat.role
            for_seat = request._replace(role=seat.role, notes_holder=False)
            result = run_election(session, for_seat, deadline, take_over)
            outcome = result.outcome
            self._record(seat, outcome, (Verdict.WON, Verdict.HELD))
            if outcome.verdict is not Verdict.LOST:  # continuing after an unknown outcome could win two seats
                return result
            refusal = outcome.refusal or refusal
        alternative = ADD_TAKE_OVER if request.suggests_take_over else None
        rule = take_over.rule if take_over else None
        error = all_held(session, self.seating, refusal=refusal or rule, alternative=alternative)
        return ElectionResult(outcome._replace(refusal=refusal), error)

    def resign(
        self, recall: Callable[..., Outcome], role: str, *, deadline: Deadline, retry: bool
    ) -> Outcome:
        """Release all seats that this node holds, with `recall(seat, deadline=..., retry=...)`."""
        names = seat_names(self._session, role, self._count, deadline)
        self.seating = read_seats(self._session, role, names, deadline)
        resigned = None
        for seat in self._seats_to_resign():
            self.name = seat.role
            outcome = recall(seat.role, deadline=deadline, retry=retry)
            self._record(seat, outcome, (Verdict.RECALLED,))
            if outcome.verdict is Verdict.RECALLED:
                resigned = seat.role, outcome
            elif outcome.verdict not in (Verdict.GUARD, Verdict.VACANT):
                return outcome
        if resigned is not None:
            self.name, outcome = resigned
        return outcome

    def _seats_to_elect(self, take_over: TakeOver | None) -> list[Seat]:
        """Return this node's seats, then the vacant ones. If there are none, return one to get its error."""
        vacant = [seat for seat in self.seating.seats if seat.tenure.is_vacant]
        candidates = [*self._own_seats(), *vacant]
        if take_over is not None:
            candidates += [
                seat for seat in self.seating.held if take_over.may_replace(seat.role, seat.tenure)
            ]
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

    def _record(self, seat: Seat, outcome: Outcome, success_verdicts: tuple[Verdict, ...]) -> None:
        if outcome.tenure is not None:
            seat = seat._replace(tenure=outcome.tenure)
            self.seating.seats[seat.number - 1] = seat
        if outcome.verdict in success_verdicts:
            self.changed.append(seat)

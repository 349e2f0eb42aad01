"""`polity elect` and `polity resign` on a role with several seats, and seats in JSON."""

from collections.abc import Callable, Iterable

from polity_cli.cli.decision import Decision, decide
from polity_cli.cli.invocation import Invocation
from polity_cli.cli.results import holder_and_term
from polity_cli.client.explain import error_of
from polity_cli.client.seats import Seat, Seating, all_held, read_seats, seat_names, seats_to_stand_for
from polity_cli.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.system.clock import Deadline

Operation = Callable[..., Outcome]
"""An operation of a session, called with the name of a seat, a `deadline` and `retry`."""


class OnSeats:
    """Runs an operation seat by seat. `seating` is the latest news, and `changed` the seats that said yes."""

    def __init__(self, invocation: Invocation, role: str, seats: int, operation: Operation) -> None:
        self.seating = Seating(role, [])
        self.changed: list[Seat] = []
        self._invocation = invocation
        self._session = invocation.session
        self._count = seats
        self._operation = operation
        self._name = role
        """The seat of the latest operation."""

    def elect(self) -> Decision:
        """Win one seat, unless this node holds one."""
        decision = self._decide(Purpose.ELECT, self._elect)
        if decision.outcome.verdict is not Verdict.LOST:
            return decision
        return decision._replace(error=all_held(self._session, self.seating))

    def resign(self) -> Decision:
        """Give back all seats of this node."""
        return self._decide(Purpose.RECALL, self._resign)

    def _decide(self, purpose: Purpose, operation: Operation) -> Decision:
        session = self._session
        decision = decide(self._invocation, purpose, self.seating.role, operation, is_exact_name=True)
        if decision.error is not None and decision.outcome.population:  # the error should name the seat
            error = error_of(
                (purpose, self._name), decision.outcome, session.electorate(), session.last_members
            )
            decision = decision._replace(error=error)
        return decision._replace(role=self._name)

    def _elect(self, role: str, *, deadline: Deadline, retry: bool) -> Outcome:
        names = seat_names(self._session, role, self._count, deadline)
        self.seating = seats_to_stand_for(self._session, role, names, deadline)
        seats = self.seating.seats
        candidates = [*self._own(), *(seat for seat in seats if seat.tenure.is_vacant)]
        for seat in (not self.seating.is_paused and candidates) or seats[:1]:
            outcome = self._run(seat, (Verdict.WON, Verdict.HELD), deadline, retry)
            if outcome.verdict is not Verdict.LOST:  # after an unknown outcome, this node might get two seats
                break
        return outcome

    def _resign(self, role: str, *, deadline: Deadline, retry: bool) -> Outcome:
        names = seat_names(self._session, role, self._count, deadline)
        self.seating = read_seats(self._session, role, names, deadline)
        resigned = None
        # Without a seat of this node, one recall yields the refusal.
        for seat in self._own() or (self.seating.held or self.seating.seats)[:1]:
            outcome = self._run(seat, (Verdict.RECALLED,), deadline, retry)
            if outcome.verdict is Verdict.RECALLED:
                resigned = seat.role, outcome
            elif outcome.verdict not in (Verdict.GUARD, Verdict.VACANT):
                return outcome
        self._name, outcome = resigned or (self._name, outcome)
        return outcome

    def _own(self) -> list[Seat]:
        return [seat for seat in self.seating.seats if seat.tenure.holder == self._session.node]

    def _run(self, seat: Seat, yes: tuple[Verdict, ...], deadline: Deadline, retry: bool) -> Outcome:
        self._name = seat.role
        outcome = self._operation(seat.role, deadline=deadline, retry=retry)
        if outcome.tenure is not None:
            seat = self.seating.seats[seat.number - 1] = seat._replace(tenure=outcome.tenure)
        if outcome.verdict in yes:
            self.changed.append(seat)
        return outcome


def as_json(seats: Iterable[Seat]) -> list[dict[str, object]]:
    return [{"seat": number, "role": role, **holder_and_term(tenure)} for number, role, tenure in seats]

"""Implements `--max` for `polity elect` and `polity resign`, and formats seats as JSON."""

from collections.abc import Iterable
from functools import partial

from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.common.results import holder_and_term
from polity_cli.cli.roles.decision import RoleOutcome, decide
from polity_cli.client.explain import ADD_TAKE_OVER, error_of
from polity_cli.client.seat_choice import Operation, SeatChoice
from polity_cli.client.seats import Seat, Seating, all_held
from polity_cli.consensus.operation import Purpose, Verdict


class OnSeats:
    """Runs an operation on the seats that a `SeatChoice` picks, and explains its outcome."""

    def __init__(self, invocation: Invocation, role: str, seats: int, operation: Operation) -> None:
        self._invocation = invocation
        self._session = invocation.session
        self._choice = SeatChoice(self._session, role, seats, operation)

    @property
    def seating(self) -> Seating:
        return self._choice.seating

    @property
    def changed(self) -> list[Seat]:
        return self._choice.changed

    def elect(self, *, take_over: bool = False) -> RoleOutcome:
        """Win one seat, unless this node holds one."""
        decision = self._decide(Purpose.ELECT, partial(self._choice.elect, take_over=take_over))
        if decision.outcome.verdict is not Verdict.LOST:
            return decision
        alternative = None if take_over else ADD_TAKE_OVER
        error = all_held(
            self._session, self.seating, refusal=decision.outcome.refusal, alternative=alternative
        )
        return decision._replace(error=error)

    def resign(self) -> RoleOutcome:
        """Release all seats that this node holds."""
        return self._decide(Purpose.RECALL, self._choice.resign)

    def _decide(self, purpose: Purpose, operation: Operation) -> RoleOutcome:
        session = self._session
        decision = decide(self._invocation, purpose, self.seating.role, operation, is_exact_name=True)
        seat = self._choice.name
        if decision.error is not None and decision.outcome.population:  # the error should name the seat
            error = error_of((purpose, seat), decision.outcome, session.electorate(), session.last_members)
            decision = decision._replace(error=error)
        return decision._replace(role=seat)


def as_json(seats: Iterable[Seat]) -> list[dict[str, object]]:
    return [{"seat": number, "role": role, **holder_and_term(tenure)} for number, role, tenure in seats]

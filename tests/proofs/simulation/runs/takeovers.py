"""The judge of take-overs. It goes by who began each tenure, and does not trust the tenure's mark.

T2  no run takes over a role that a user or an agent has given to a node, or that a run keeps
T3  no run takes over a role from a command that runs, unless the rule allows for that race

The names are those of the take-over's model (`tests/proofs/model/takeover/`).
"""

from typing import TYPE_CHECKING, NamedTuple

from polity_cli.core.client import session as session_module
from polity_cli.core.client.leases import Leases
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.operation import Order, Purpose
from polity_cli.core.consensus.tenure import VACANT, Tenure
from tests.proofs.checkers.operation import Violation
from tests.proofs.checkers.runs import Event, Span, spans
from tests.proofs.simulation.runs.process import current

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    import pytest

    from tests.proofs.simulation.runs.plan import RunPlan


class _Origin(NamedTuple):
    """An operation that may begin a tenure. `plan` is None unless a run ordered it. `poll` is when that
    run last asked for the leases, and when it had the answers."""

    who: str
    plan: RunPlan | None
    order: Order
    at_s: float
    poll: tuple[float, float]


class TakeoverChecker:
    """Watches all operations. `plan_of` returns the plan of a program that is a run."""

    def __init__(self, clock: Callable[[], float], plan_of: Callable[[str], RunPlan | None]) -> None:
        self._clock = clock
        self._plan_of = plan_of
        self._origins: dict[bytes, _Origin] = {}
        self._decided: dict[tuple[str, int], Tenure] = {}
        self._polls: dict[str, tuple[float, float]] = {}

    def set_up(self, patch: pytest.MonkeyPatch) -> None:
        run_operation, leases = session_module.run_operation, Leases.latest

        def watch_operation(voters, order: Order, *arguments, **options):
            who, now_s = current().name, self._clock()
            if order.purpose in (Purpose.ELECT, Purpose.TRANSFER):
                origin = _Origin(who, self._plan_of(who), order, now_s, self._polls.get(who, (now_s, now_s)))
                self._origins.setdefault(order.claim, origin)
            outcome = run_operation(voters, order, *arguments, **options)
            if outcome.tenure is not None:
                self._decided[order.role, outcome.tenure.term] = outcome.tenure
            return outcome

        def watch_leases(*arguments, **options):
            asked_s = self._clock()
            found = leases(*arguments, **options)
            self._polls[current().name] = asked_s, self._clock()
            return found

        patch.setattr(session_module, "run_operation", watch_operation)
        patch.setattr(Leases, "latest", watch_leases)

    def newest(self, role: str) -> Tenure:
        """The newest tenure that any operation has seen."""
        return max((it for (of, _), it in self._decided.items() if of == role), default=VACANT)

    def may_stay_held(self, role: str) -> bool:
        """Whether the newest tenure is one that need not be taken over."""
        tenure = self.newest(role)
        if tenure.is_vacant:
            return False
        plan = self._origins[tenure.claim].plan
        return plan is None or plan.keep

    def evaluate(self, events: Sequence[Event]) -> int:
        """Return the number of take-overs. Raises Violation."""
        commands = {(span.run, span.term): span for span in spans(events)}
        count = 0
        for tenure in self._decided.values():
            taker = self._origins.get(tenure.claim)
            if taker is None or taker.plan is None or taker.order.purpose is not Purpose.TRANSFER:
                continue
            before = self._decided.get((taker.order.role, tenure.term - 2))
            holder = self._origins[
                tenure.after[ID_BYTES:] or before.claim
            ]  # a confirmed tenure may lack `after`
            if (holder.order.to or holder.order.node) == tenure.holder:
                continue  # a run begins a term of its own
            count += 1
            taken = f"{taker.who} took term {tenure.term - 2} from {holder.who}"
            if not taker.plan.takes_over:
                raise Violation(f"T2: {taken}, although it was not asked to take over")
            if holder.plan is None or holder.plan.keep:
                raise Violation(f"T2: {taken}, who needs no lease")
            command = commands.get((holder.who, tenure.term - 2))
            if command is not None and _was_disturbed(command, holder.plan, taker):
                raise Violation(f"T3: {taken} at {taker.at_s:.3f}, whose command ran: {command}")
        return count


def _was_disturbed(command: Span, plan: RunPlan, taker: _Origin) -> bool:
    """Two races are allowed. A service may start during the taker's poll, as only a slot guards the transfer.
    And the answers to a slow poll may come from voters that have each missed other renewals."""
    slack_s = plan.bounds.lease_s / 1.1 - plan.bounds.longest_s / 0.9
    asked_s, answered_s = taker.poll
    may_be_known = bool(command.slot) or command.began < asked_s
    return command.ended > taker.at_s and may_be_known and answered_s - asked_s < slack_s

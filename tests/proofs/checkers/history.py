"""The judge of histories: checks that the outcomes of operations are linearizable.

An operation takes effect at most once, at an instant between its start and its end. An operation with an
unknown outcome, or whose process was killed, takes effect at any time after its start, or never. One that
ended with `no quorum` never does. What an operation reports must be true at its instant. That is S3, and S1
and S2 as far as they can be seen from outside.

In general this takes a search through all orders. Here it does not, because each effect raises the term by
one, a transfer by two, and each outcome names a term:

- The terms give the order of all operations that report one: first the one operation that made term t, then
  those that report t, then the one that made t + 1.
- That order is possible if no operation began after the end of one that comes later in it. One pass from the
  highest term down decides this.
- A term that no operation reports to have made was made by an operation with an unknown outcome, each term by
  another one. The later the term, the more time its maker had. So of like operations the one that began first
  is always the best choice. What remains is a short search over the kinds of operations: which node, which
  guard.

So thousands of operations are judged exactly, in milliseconds. A search that takes too long ends with
`Undecided`.

Simulations know the claims of operations. Without them, a tenure is known by its term and holder. The judge
shares no arithmetic with the code that it judges.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from polity_cli.core.consensus.ballot import ID_BYTES, Ballot
from polity_cli.core.consensus.horizon import NO_CLAIM
from polity_cli.core.consensus.operation import Order, Outcome, Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure
from tests.proofs.checkers.operation import Effect, Operation, Undecided, Violation
from tests.proofs.checkers.terms import terms_of
from tests.proofs.checkers.unknown_outcomes import find_makers

_ENDING = (Verdict.RECALLED, Verdict.TRANSFERRED)

STEPS = 200_000
"""More steps than any history here needs."""


def order_of(
    history: Sequence[Operation], *, skipped: Collection[int] = (), steps: int = STEPS
) -> list[Operation]:
    """An order in which the operations of one role may have happened.

    It leaves out operations without effect. Of those with an unknown outcome it has only the ones that must
    have taken effect. No operation made the `skipped` terms. Raises Violation with the reason if there is no
    such order, and Undecided after so many `steps`.
    """
    terms = terms_of([operation for operation in history if operation.reports])
    if made := [term.maker for term in terms if term.maker is not None and term.number in skipped]:
        raise Violation(f"a term that was skipped when the role was forgotten: {made[0]}")
    unknown = [operation for operation in history if operation.effect is Effect.UNKNOWN]
    without_effect = [operation for operation in history if operation.verdict is Verdict.NO_QUORUM]
    makers = find_makers(terms, unknown, without_effect, skipped=skipped, steps=steps)
    order: list[Operation] = []
    for number, term in enumerate(terms):
        maker = makers.get(number, term.maker)
        order += [maker] if maker is not None and maker not in order[-1:] else []
        order += sorted(term.answers, key=lambda operation: operation.started)
    return order


def check_roles(history: Iterable[Operation], *, steps: int = STEPS) -> dict[str, list[Operation]]:
    """An order for each role. Roles are independent, so each has an order of its own.

    Raises Violation and Undecided, with the role in a note.
    """
    roles: dict[str, list[Operation]] = {}
    for operation in history:
        roles.setdefault(operation.role, []).append(operation)
    orders = {}
    for role, operations in roles.items():
        try:
            orders[role] = order_of(operations, steps=steps)
        except (Violation, Undecided) as error:
            error.add_note(f"role {role!r}, {len(operations)} operations")
            raise
    return orders


class Entry(NamedTuple):
    """An operation of a simulation; `ended` and `outcome` are None if it was stopped before its end."""

    name: str
    order: Order
    started: float
    ended: float | None
    outcome: Outcome | None

    def operation(self) -> Operation:
        """The operation as its user saw it, with its claims."""
        order, outcome = self.order, self.outcome
        verdict = Verdict.UNKNOWN if outcome is None or self.ended is None else outcome.verdict
        tenure = outcome.tenure if outcome is not None else None
        return Operation(
            self.name,
            order.role,
            order.purpose,
            order.node,
            self.started,
            self.started if self.ended is None else self.ended,
            verdict,
            term=tenure.term if tenure else None,
            holder=tenure.holder if tenure else None,
            previous_holder=outcome.previous_holder if outcome and verdict in _ENDING else None,
            guard_holder=order.holder,
            guard_term=order.term,
            claim=order.claim,
            reported_claim=tenure.claim if tenure else None,
            to=order.to or None,
        )


def _evaluate_slots(history: Sequence[Entry], chosen: Mapping[Ballot, Tenure]) -> None:
    """Raise Violation if a slot was taken twice or out of order, or was reported as taken and was not.

    In simulations slots are numbers.
    """

    def number(slot: str) -> int:
        return int(slot or 0)

    newest = 0
    terms = {tenure.term: tenure for _, tenure in sorted(chosen.items())}
    for term in sorted(terms):
        tenure = terms[term]
        if tenure.claim == NO_CLAIM:
            newest = 0  # slots are forgotten with the role
        slot = number(tenure.slot)
        is_new = not tenure.is_vacant and tenure.slot != tenure.after_slot
        if slot < newest or (is_new and slot == newest):
            raise Violation(f"S6: {tenure} is for {tenure.slot!r}, and the role had {newest} before")
        newest = max(newest, slot)
    for entry in history:
        outcome, wanted = entry.outcome, number(entry.order.slot)
        if outcome is None or outcome.tenure is None or not wanted:
            continue
        slot, before = number(outcome.tenure.slot), number(outcome.tenure.after_slot)
        verdict = outcome.verdict
        is_won = before < wanted and slot == (before if entry.order.leaves_slot_free else wanted)
        if (verdict is Verdict.TAKEN and slot < wanted) or (verdict is Verdict.WON and not is_won):
            raise Violation(
                f"S6: {entry.name} for {wanted} {verdict.value}, the tenure has {slot} after {before}"
            )


def _evaluate_uses(history: Sequence[Entry], chosen: Mapping[Ballot, Tenure]) -> None:
    """Raise Violation if an operation says that it has used a slot and has not, or the other way round.

    One that found its tenure over says neither.
    """
    for entry in history:
        order, outcome = entry.order, entry.outcome
        if order.purpose is not Purpose.USE or outcome is None:
            continue
        if outcome.verdict in (Verdict.UNKNOWN, Verdict.GUARD):
            continue
        is_used = any(
            tenure.claim == order.claim and tenure.slot == order.slot != tenure.after_slot
            for tenure in chosen.values()
        )
        if is_used != (outcome.verdict is Verdict.USED):
            raise Violation(f"S6: {entry.name} for {order.slot} ended as {outcome.verdict.value}")


def _named_by(tenure: Tenure) -> set[tuple[int, bytes]]:
    """The terms and claims of the tenures before this one. An operation may have proposed several terms."""
    return {(tenure.term - 1, tenure.after[:ID_BYTES]), (tenure.term - 2, tenure.after[ID_BYTES:])}


def _with_ancestors(
    chosen: Mapping[Ballot, Tenure], voted: Iterable[tuple[Ballot, Tenure]]
) -> dict[Ballot, Tenure]:
    """Add the tenures that took effect only because a proposer recovered them, and proposed a later one."""
    found = dict(chosen)
    for ballot, tenure in sorted(voted, key=lambda vote: vote[0], reverse=True):
        if any((tenure.term, tenure.claim) in _named_by(later) for later in found.values()):
            found.setdefault(ballot, tenure)
    return found


def _skipped(chosen: Mapping[Ballot, Tenure]) -> set[int]:
    """The terms up to those of vacancies that stand for roles left behind: no operation made them.

    Such a vacancy may be known only by the tenure that fills it.
    """
    skipped: set[int] = set()
    newest = 0
    for _, tenure in sorted(chosen.items()):
        if tenure.claim == NO_CLAIM:
            skipped |= {*range(newest + 1, tenure.term + 1)}
        elif tenure.claim_before == NO_CLAIM:
            skipped |= {*range(newest + 1, tenure.term)}
        newest = max(newest, tenure.term)
    return skipped


def evaluate(
    history: Sequence[Entry], chosen: Mapping[Ballot, Tenure], voted: Iterable[tuple[Ballot, Tenure]] = ()
) -> None:
    """Raise Violation unless the history of one role is linearizable, and fits what was `chosen`.

    `voted` is what any voter has accepted.
    """
    claims = {tenure.claim for tenure in chosen.values()}
    _evaluate_slots(history, chosen)
    _evaluate_uses(history, chosen)
    history = [entry for entry in history if entry.order.purpose is not Purpose.USE]
    for entry in history:
        no_quorum = entry.outcome is not None and entry.outcome.verdict is Verdict.NO_QUORUM
        if no_quorum and entry.order.claim in claims:
            raise Violation(f"S3: {entry.name} ended with no quorum, and yet it was chosen")
    operations = [entry.operation() for entry in history]
    try:
        order_of(operations, skipped=_skipped(_with_ancestors(chosen, voted)))
    except Violation as error:
        lines = "\n".join(f"    {operation}" for operation in operations)
        raise Violation(f"S3: the outcomes contradict each other: {error}\n{lines}") from error

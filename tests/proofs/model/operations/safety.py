"""S1 to S3 and S6, judged at every step by what was ever chosen.

The `History` of a state is known to no node: all tenures chosen so far, with their ballots. A tenure begins
at the step at which it, or one of a higher term, is first chosen; the newest one is the current one. So S3
can be judged when an operation ends:

    won, recalled,         its tenure began after the operation's start, and not after its end
    transferred
    used                   the tenure has used the slot, and was current at some time between start and end
    held, lost, vacant,    the tenure named is chosen, and was current at some time between start and end;
    guard, taken, answer   the operation's own claim is not chosen, then or ever
    no quorum              its claim is not chosen, then or ever
    unknown, no outcome    its claim is chosen in one tenure at most, as that of every operation

A recall or a transfer may end a tenure that is not chosen, but only possibly so, and an election may fill
such a vacancy. That counts as chosen just before.
"""

from typing import NamedTuple

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import VACANT, Tenure
from tests.proofs.checkers.invariants import check_parity, conflict
from tests.proofs.checkers.operation import Violation
from tests.proofs.model.ids import claim_of, operation_of
from tests.proofs.model.operations.cases import Op, maker

_TERMS = {
    Verdict.WON: 1,
    Verdict.USED: 0,
    Verdict.RECALLED: 1,
    Verdict.TRANSFERRED: 2,
    Verdict.FORGOTTEN: 2,
}
"""The verdicts of operations that took effect, and by how much that raises the term."""
_ENDING = (Purpose.RECALL, Purpose.TRANSFER, Purpose.FORGET)


class History(NamedTuple):
    """What was chosen so far, in the order of ballots, and tenures that only their recall has shown."""

    chosen: tuple[Chosen, ...] = (Chosen(ZERO, VACANT),)
    implied: frozenset[Tenure] = frozenset()

    @property
    def term(self) -> int:
        """The current term."""
        return max(c.tenure.term for c in self.chosen)

    @property
    def tenures(self) -> frozenset[Tenure]:
        return self.named | self.implied

    @property
    def named(self) -> frozenset[Tenure]:
        """The chosen tenures, and the vacancies that these fill. A transfer fills one that never was."""
        tenures = frozenset(c.tenure for c in self.chosen)
        return tenures | {t.vacancy_before() for t in tenures if t.holder and t.claim_before != t.claim}

    def has(self, tenure: Tenure) -> bool:
        """True if this tenure is chosen, or named by the claim that a chosen one gives for the holder before.

        A transfer may know only the term, the holder and the claim of its tenure.
        """
        if tenure in self.named or any(tenure[:3] == named[:3] for named in self.named):
            return True
        return any(
            t.after.endswith(tenure.claim) and t.term - tenure.term == (1 if t.is_vacant else 2)
            for t in self.named
        )


def choose(past: History, new: Chosen, ops: tuple[Op, ...]) -> History:
    """The history once this is chosen too. Raises Violation if S1, S2 or S6 is broken by that."""
    for old in past.chosen:
        if broken := conflict(old, new, operation_of):
            raise Violation(broken)
        if old.tenure.term != new.tenure.term:
            low, high = sorted((old.tenure, new.tenure), key=lambda tenure: tenure.term)
            uses = {op.slot for op in ops if op.of is not None and op.of == operation_of(low.claim)}
            if low.slot != low.after_slot or high.slot not in uses:
                _check_slots(low, high)
            # Otherwise the later tenure shows that the earlier one has used the slot.
    for tenure in past.implied:
        # Its recall names the holder of such a tenure, and nothing else of it.
        if tenure.term == new.tenure.term and tenure[:3] != new.tenure[:3]:
            raise Violation(f"S1: two tenures of one term are chosen: {tenure} and {new.tenure}")
        if tenure.term != new.tenure.term and operation_of(tenure.claim) == operation_of(new.tenure.claim):
            raise Violation(f"S3: one operation takes effect twice: {tenure} and {new.tenure}")
    check_parity(new)
    return past._replace(chosen=tuple(sorted({*past.chosen, new})))


def _has_used(tenure: Tenure) -> bool:
    return not tenure.is_vacant and tenure.slot != tenure.after_slot


def _check_slots(low: Tenure, high: Tenure) -> None:
    """Raise Violation if a slot is taken twice or out of order, or forgotten. Slots are single digits."""
    before = low.slot if low.term + 1 == high.term else high.after_slot
    if high.slot < low.slot or (_has_used(high) and high.slot == low.slot):
        raise Violation(f"S6: {high} for {high.slot!r} comes after {low} for {low.slot!r}")
    if low.term + 1 == high.term and (high.slot if high.is_vacant else high.after_slot) != before:
        raise Violation(f"S6: {high} does not know that {low} was for {low.slot!r}")


def end(past: History, ops: tuple[Op, ...], op: int, start: int, outcome: Outcome) -> History:
    """The history after this outcome of an operation that began in term `start`; raises Violation."""
    spec, tenure = ops[op], outcome.tenure
    problem = _problem(past, ops, op, start, outcome)
    if problem:
        raise Violation(f"S3: {spec.name} ends with {outcome.verdict.value} ({tenure}), but {problem}")
    if outcome.verdict in (Verdict.RECALLED, Verdict.TRANSFERRED):
        assert tenure is not None
        if tenure not in past.named:
            past = past._replace(implied=past.implied | {tenure})
        over = tenure.term - _TERMS[outcome.verdict]
        ended = [i for i, o in enumerate(ops) if _may_fill(o, outcome.previous_holder)]
        if len(ended) == 1 and all(t.term != over for t in past.tenures):
            before = Tenure(over, outcome.previous_holder, claim_of(ended[0]))
            return past._replace(implied=past.implied | {before})
    return past


def _may_fill(spec: Op, holder: str | None) -> bool:
    """True if this operation can make `holder` the holder."""
    return holder == {Purpose.ELECT: spec.node, Purpose.TRANSFER: spec.to}.get(spec.purpose)


def _problem(past: History, ops: tuple[Op, ...], op: int, start: int, outcome: Outcome) -> str:
    """Why an outcome is untrue, or "" if it is true."""
    spec = ops[op]
    tenure, verdict = outcome.tenure, outcome.verdict
    own = [t for t in sorted(past.tenures, key=lambda t: t.term) if maker(ops, t) == op]
    if outcome.chosen is not None and outcome.chosen not in past.chosen:
        return f"what it would announce is not chosen: {outcome.chosen.tenure} at {outcome.chosen.ballot}"
    if verdict is Verdict.UNKNOWN:
        return ""
    if verdict is Verdict.NO_QUORUM:
        return f"it has taken effect: {own[0]}" if own else ""
    if tenure is None or not (past.has(tenure) if verdict is Verdict.TRANSFERRED else tenure in past.named):
        return "that is not chosen"
    took_effect = verdict in _TERMS
    is_over = spec.purpose is Purpose.USE and verdict is Verdict.GUARD
    if took_effect != (maker(ops, tenure) == op) or (own and not took_effect and not is_over):
        return f"its claim is that of {own[0] if own else 'no chosen tenure'}"
    if not start + (took_effect and verdict is not Verdict.USED) <= tenure.term <= past.term:
        return f"the current term was {start} when it began, and is {past.term}"
    previous = outcome.previous_holder
    over = tenure.term - _TERMS.get(verdict, 1)
    guarded = spec.holder in (None, previous) and spec.term in (None, over)
    ended = {t.holder for t in past.tenures if t.term == over}
    match verdict:
        case Verdict.WON:
            is_for_it = not spec.slot or tenure.after_slot < spec.slot == tenure.slot
            true = spec.purpose is Purpose.ELECT and tenure.holder == spec.node and is_for_it
        case Verdict.USED:
            true = spec.purpose is Purpose.USE and tenure.after_slot < spec.slot == tenure.slot
        case Verdict.RECALLED:
            true = tenure.is_vacant and guarded and previous is not None and ended <= {previous}
        case Verdict.TRANSFERRED:
            true = tenure.holder == spec.to != previous and guarded and ended <= {previous}
        case Verdict.FORGOTTEN:
            true = spec.purpose is Purpose.FORGET and tenure.is_forgotten
        case Verdict.HELD:
            true = not tenure.is_vacant and _may_fill(spec, tenure.holder)
        case Verdict.LOST:
            true = spec.purpose is Purpose.ELECT and tenure.holder not in (None, spec.node)
        case Verdict.TAKEN:
            true = spec.purpose is Purpose.ELECT and tenure.is_vacant and "" < spec.slot <= tenure.slot
        case Verdict.VACANT:
            true = spec.purpose in _ENDING and tenure.is_vacant
        case Verdict.GUARD if is_over:
            true = tenure.term != spec.term
        case Verdict.GUARD:
            matches = spec.holder in (None, tenure.holder) and spec.term in (None, tenure.term)
            refuses = spec.purpose is Purpose.FORGET or not matches
            true = spec.purpose in _ENDING and tenure.holder not in (None, spec.to) and refuses
        case _:
            true = spec.purpose is Purpose.QUERY
    return "" if true else "that does not answer what it was asked"


def check_values(sent: list[m.Message], before: list[m.Message]) -> None:
    """Raise Violation if a second value is sent at a classic ballot."""
    for new in sent:
        for old in before:
            if not (isinstance(new, m.Accept) and isinstance(old, m.Accept)):
                continue
            if new.ballot == old.ballot and new.tenure != old.tenure:
                raise Violation(f"S1: two values at {new.ballot}: {old.tenure} and {new.tenure}")

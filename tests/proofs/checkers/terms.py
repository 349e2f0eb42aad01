"""What a history says of each term: which operation made it, who held it, and whether the times allow it."""

from collections.abc import Iterable, Sequence

from polity_cli.core.consensus.operation import Purpose, Verdict
from tests.proofs.checkers.operation import Effect, Operation, Violation

NEVER = float("inf")

_OUTCOMES = {
    Purpose.ELECT: (Verdict.WON, Verdict.HELD, Verdict.LOST, Verdict.TAKEN),
    Purpose.RECALL: (Verdict.RECALLED, Verdict.VACANT, Verdict.GUARD),
    Purpose.TRANSFER: (Verdict.TRANSFERRED, Verdict.HELD, Verdict.VACANT, Verdict.GUARD),
    Purpose.FORGET: (Verdict.FORGOTTEN, Verdict.VACANT, Verdict.GUARD),
    Purpose.QUERY: (Verdict.ANSWER,),
}


MIDDLE = {Purpose.TRANSFER: True, Purpose.FORGET: False}
"""The operations that make two terms at once, and whether the role is vacant in the one that nobody sees."""


class Term:
    """One term of a role. `holder` and `claim` are None while no answer names them.

    `witness` is the operation that ended first of those that report this term or a later one: the term was
    made before its end, `over_by`.
    """

    def __init__(self, number: int) -> None:
        self.number = number
        self.maker: Operation | None = None
        self.answers: list[Operation] = []
        self.holder: str | None = None
        self.claim: bytes | None = None if number else b""
        self.witness: Operation | None = None

    @property
    def is_vacant(self) -> bool:
        return self.number % 2 == 0

    @property
    def over_by(self) -> float:
        return NEVER if self.witness is None else self.witness.ended

    def name_holder(self, holder: str, by: Operation) -> None:
        if self.holder not in (None, holder):
            raise Violation(f"two holders of term {self.number}: {self.holder}, and by {by} {holder}")
        self.holder = holder

    def name_claim(self, claim: bytes, by: Operation) -> None:
        if self.claim not in (None, claim):
            raise Violation(f"two tenures of term {self.number}: the claim of {by} is another")
        self.claim = claim


def terms_of(answers: Sequence[Operation]) -> list[Term]:
    """All terms from 0 to the highest that these operations report; each of them reports one.

    Raises Violation for an answer that cannot be true, for two answers that contradict each other about a
    term, and for a term that had ended before an operation began that reports it.
    """
    for operation in answers:
        _check_alone(operation)
    terms = [Term(number) for number in range(_highest(answers) + 1)]
    for operation in answers:
        _enter(terms, operation)
    for term in terms:
        if term.answers and term.maker is not None and term.is_vacant is MIDDLE.get(term.maker.purpose):
            state = "vacant" if term.is_vacant else "held"
            raise Violation(f"{term.answers[0]} saw the role {state} in the middle of {term.maker}")
    _check_times(terms)
    return terms


def _highest(answers: Iterable[Operation]) -> int:
    return max((operation.term or 0 for operation in answers), default=0)


def _check_alone(answer: Operation) -> None:
    """Raise Violation if an answer cannot be true, whatever the others say."""
    verdict, holder = answer.verdict, answer.holder
    if verdict not in _OUTCOMES[answer.purpose]:
        raise Violation(f"this operation cannot end like this: {answer}")
    if answer.term is None or answer.term < 0:
        raise Violation(f"an answer without a term: {answer}")
    if (holder is None) != (answer.term % 2 == 0):
        raise Violation(f"odd terms have a holder and even ones are vacant: {answer}")
    if answer.started >= answer.ended:
        raise Violation(f"it ended before it began: {answer}")
    match verdict:
        case Verdict.WON if holder != answer.node:
            raise Violation(f"won, but another node holds the role: {answer}")
        case Verdict.HELD if holder != answer.candidate:
            raise Violation(f"held, but by another node: {answer}")
        case Verdict.TAKEN if holder is not None:
            raise Violation(f"the slot was taken, and yet the role has a holder: {answer}")
        case Verdict.LOST if holder is None:
            raise Violation(f"lost, but the role is vacant: {answer}")
        case Verdict.LOST if holder == answer.node:
            raise Violation(f"lost, but to itself: {answer}")
        case Verdict.RECALLED if holder is not None or not answer.term:
            raise Violation(f"recalled, and the role is not vacant: {answer}")
        case Verdict.RECALLED if answer.previous_holder is None:
            raise Violation(f"recalled, but no holder: {answer}")
        case Verdict.RECALLED if not _guards_match(answer, answer.previous_holder, answer.term - 1):
            raise Violation(f"recalled against its guard: {answer}")
        case Verdict.TRANSFERRED if holder != answer.to or answer.term < 3:
            raise Violation(f"transferred, but to another node: {answer}")
        case Verdict.TRANSFERRED if answer.previous_holder in (None, holder):
            raise Violation(f"transferred, but not from another node: {answer}")
        case Verdict.TRANSFERRED if not _guards_match(answer, answer.previous_holder, answer.term - 2):
            raise Violation(f"transferred against its guard: {answer}")
        case Verdict.GUARD if holder is not None and holder == answer.to:
            raise Violation(f"the guard refuses a transfer to the present holder: {answer}")
        case Verdict.VACANT if holder is not None:
            raise Violation(f"vacant, and yet it has a holder: {answer}")
        case Verdict.GUARD if holder is None:
            raise Violation(f"the guard refuses a vacant role: {answer}")
        case Verdict.GUARD if answer.purpose is not Purpose.FORGET and _guards_match(
            answer, holder, answer.term
        ):
            raise Violation(f"the guard refuses a holder that matches: {answer}")


def _guards_match(recall: Operation, holder: str | None, term: int) -> bool:
    return recall.guard_holder in (None, holder) and recall.guard_term in (None, term)


def _enter(terms: list[Term], answer: Operation) -> None:
    assert answer.term is not None
    term = terms[answer.term]
    if answer.holder is not None:
        term.name_holder(answer.holder, answer)
    if answer.reported_claim is not None:
        term.name_claim(answer.reported_claim, answer)
    if answer.effect is not Effect.YES:
        term.answers.append(answer)
        return
    first = answer.term - (answer.purpose in MIDDLE)
    for made in terms[first : answer.term + 1]:
        if made.maker is not None:
            raise Violation(f"term {made.number} was made twice, by {made.maker} and by {answer}")
        made.maker = answer
        if answer.claim is not None:
            made.name_claim(answer.claim, answer)
    if answer.previous_holder is not None:
        terms[first - 1].name_holder(answer.previous_holder, answer)


def _check_times(terms: list[Term]) -> None:
    """Raise Violation if an operation began after the end of a later one. Sets each term's witness."""
    earliest: Operation | None = None
    for term in reversed(terms):
        for answer in term.answers:
            _check_pair(answer, earliest)
        earliest = min([*term.answers, *([earliest] if earliest else [])], key=_end, default=None)
        if term.maker is not None:
            _check_pair(term.maker, earliest)
            earliest = min([term.maker, *([earliest] if earliest else [])], key=_end)
        term.witness = earliest


def _check_pair(before: Operation, after: Operation | None) -> None:
    if after is not None and before.started >= after.ended:
        raise Violation(f"the term falls: {after} was over when {before} began")


def _end(operation: Operation) -> float:
    return operation.ended

"""Finds the operations with an unknown outcome that must have taken effect: those that made a term.

Each made one term at most, or two if it is a transfer or forgets the role.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from polity_cli.core.consensus.operation import Purpose
from tests.proofs.checkers.operation import Operation, Undecided, Violation
from tests.proofs.checkers.terms import MIDDLE, Term


class Kind(NamedTuple):
    """What decides, besides its start, which terms an operation may have made; `node` then holds the role."""

    purpose: Purpose
    node: str | None
    guard_holder: str | None
    guard_term: int | None
    claim: bytes | None

    @classmethod
    def of(cls, operation: Operation) -> Kind:
        empties = operation.purpose in (Purpose.RECALL, Purpose.FORGET)
        node = None if empties else operation.candidate
        return cls(operation.purpose, node, operation.guard_holder, operation.guard_term, operation.claim)

    @property
    def makes(self) -> int:
        """How many terms it makes, with one that no operation sees."""
        return 2 if self.purpose in MIDDLE else 1

    def fits(self, term: Term, then: Term | None, recalled: str | None) -> bool:
        """Whether it may have made this term, if `recalled` held the one before.

        `then` is the next term, unless an operation reports to have made it; some operations need both.
        """
        made = [term]
        if self.purpose in MIDDLE:
            if term.is_vacant is not MIDDLE[self.purpose] or term.answers or then is None:
                return False
            if self.purpose is Purpose.TRANSFER and recalled == self.node:
                return False
            made.append(then)
        elif self.purpose is not (Purpose.RECALL if term.is_vacant else Purpose.ELECT):
            return False
        if any(None not in (self.claim, t.claim) and self.claim != t.claim for t in made):
            return False
        if any(not t.is_vacant and t.holder not in (None, self.node) for t in made):
            return False
        if not term.is_vacant:
            return True
        return self.guard_holder in (None, recalled) and self.guard_term in (None, term.number - 1)


class _Search:
    """A depth-first search over the terms without a known maker, lowest first.

    Operations of one kind differ only by their starts, and one that began in time for a term did so for all
    later terms. So of each kind the search always tries the earliest operation that it has not used yet.
    """

    def __init__(
        self, terms: Sequence[Term], unknown: Sequence[Operation], skipped: Collection[int], steps: int
    ) -> None:
        self._terms = terms
        self._missing = [term for term in terms[1:] if term.maker is None and term.number not in skipped]
        self._kinds: dict[Kind, list[Operation]] = {}
        for operation in sorted(unknown, key=lambda o: o.started):
            self._kinds.setdefault(Kind.of(operation), []).append(operation)
        self._dead: set[tuple[int, str | None, tuple[int, ...]]] = set()
        self._steps = steps
        self.stuck_at: Term | None = None
        self.stuck_used: list[Operation] = []

    def run(self) -> dict[int, Operation] | None:
        """The makers by term; None if that is impossible."""
        kinds = list(self._kinds)
        used = [0] * len(kinds)
        path: list[Iterator[int]] = []
        made: dict[int, Operation] = {}
        spans: list[int] = []
        deepest = -1
        while len(made) < len(self._missing):
            at = len(made)
            term = self._missing[at]
            if len(path) == len(spans):
                path.append(self._choices(at, self._holder_before(term, made), kinds, used))
            if at > deepest:
                deepest, self.stuck_at, self.stuck_used = at, term, list(made.values())
            self._steps -= 1
            if self._steps < 0:
                raise Undecided("too many ways to explain the operations with an unknown outcome")
            choice = next(path[-1], None)
            if choice is not None:
                spans.append(kinds[choice].makes)
                for other in self._missing[at : at + spans[-1]]:
                    made[other.number] = self._kinds[kinds[choice]][used[choice]]
                used[choice] += 1
                continue
            self._dead.add((at, self._holder_before(term, made), tuple(used)))
            path.pop()
            if not made:
                return None
            undone = [made.popitem()[1] for _ in range(spans.pop())]
            used[kinds.index(Kind.of(undone[0]))] -= 1
        return made

    def _choices(
        self, at: int, recalled: str | None, kinds: Sequence[Kind], used: Sequence[int]
    ) -> Iterator[int]:
        term = self._missing[at]
        if (at, recalled, tuple(used)) in self._dead:
            return
        # Operations with a guard fit few terms, so they are tried first.
        ranks = sorted(
            range(len(kinds)), key=lambda i: kinds[i].guard_term is None and kinds[i].guard_holder is None
        )
        for i in ranks:
            group = self._kinds[kinds[i]]
            if (
                used[i] < len(group)
                and group[used[i]].started < term.over_by
                and kinds[i].fits(term, self._behind(term), recalled)
            ):
                yield i

    def _behind(self, term: Term) -> Term | None:
        return _behind(self._terms, term)

    def _holder_before(self, term: Term, made: Mapping[int, Operation]) -> str | None:
        """The holder of the term before, which a vacancy ends."""
        if not term.is_vacant:
            return None
        before = self._terms[term.number - 1]
        return before.holder if before.holder is not None else made[before.number].candidate


def _behind(terms: Sequence[Term], term: Term) -> Term | None:
    """The next term, unless an operation reports to have made it."""
    behind = terms[term.number + 1] if term.number + 1 < len(terms) else None
    return behind if behind is not None and behind.maker is None else None


def find_makers(
    terms: Sequence[Term],
    unknown: Sequence[Operation],
    without_effect: Sequence[Operation],
    *,
    skipped: Collection[int] = (),
    steps: int,
) -> dict[int, Operation]:
    """Makers for the terms that have none, out of the operations with an unknown outcome.

    Raises Violation with the reason if that is impossible, and Undecided after so many `steps`. Operations
    `without_effect` are never makers; if one of them would fit, the reason names it.
    """
    search = _Search(terms, unknown, skipped, steps)
    found = search.run()
    if found is not None:
        return found
    term = search.stuck_at
    assert term is not None
    recalled = terms[term.number - 1].holder
    behind = _behind(terms, term)
    could = [o for o in unknown if Kind.of(o).fits(term, behind, recalled)]
    lied = [o for o in without_effect if Kind.of(o).fits(term, behind, recalled) and o.started < term.over_by]
    in_time = [o for o in could if o.started < term.over_by]
    holder = "vacant" if term.is_vacant else term.holder or "by somebody"
    problem = f"no operation made term {term.number}, {holder}; {term.witness} reports it or a later one"
    if lied:
        why = f"{lied[0]} reported that it has no effect"
    elif in_time:
        why = "all that fit took effect before: " + "; ".join(map(str, search.stuck_used))
    elif could:
        why = f"{could[0]} began too late"
    else:
        why = "no operation with an unknown outcome fits"
    raise Violation(f"{problem}: {why}")

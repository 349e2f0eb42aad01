"""Ids that tell which operation drew them, and the orders in which ballots can be."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import permutations

from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.tenure import FORGOTTEN, marked_claim

Attempt = tuple[int, int]
"""One ballot: the index of its operation, and the number of the attempt or the epoch in which it is made."""

Order = tuple[Attempt, ...]
"""All ballots of a case, lowest first."""


def claim_of(op: int, purpose: Purpose = Purpose.ELECT) -> bytes:
    """The claim of an operation, by its index in the case."""
    claim = bytes((0xC0, op)) * 4
    return marked_claim(claim, FORGOTTEN) if purpose is Purpose.FORGET else claim


def operation_of(claim: bytes) -> int | None:
    """The index of the operation with this claim; None for claims that no operation has."""
    if claim.startswith(FORGOTTEN):
        claim = claim[len(FORGOTTEN) :]
    return claim[1] if any(claim) else None


class Randomness:
    """Gives these ids in turn. The round of a ballot is its rank in the case's order of ballots."""

    def __init__(self, ids: Iterable[bytes], rank: int = 0) -> None:
        self._ids, self.rank = iter(ids), rank

    def id(self) -> bytes:
        return next(self._ids)

    def jitter(self) -> float:
        return 0.5

    def round_floor(self) -> int:
        return self.rank


def distinct_orders(attempts: Sequence[Attempt], exchanges: Iterable[Sequence[int]]) -> Iterator[Order]:
    """Each order in which the ballots of an operation rise from one attempt to the next.

    `exchanges` give for each operation another one that is like it in all but its name. Of orders that are
    equal up to such an exchange, only the first is given.
    """
    exchanges = list(exchanges)
    seen = set()
    for order in permutations(attempts):
        if any(i == j and a > b for k, (i, a) in enumerate(order) for j, b in order[k:]):
            continue
        shape = min(tuple((exchange[i], k) for i, k in order) for exchange in exchanges)
        if shape not in seen:
            seen.add(shape)
            yield order

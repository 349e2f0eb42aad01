"""Defines quorum rules, and computes the classic quorum q and the fast quorum f for n voters.

All safety arguments use two facts. Any two classic quorums share a voter: 2q > n. Any classic quorum and any
two fast quorums share a voter: 2f + q > 2n (Lamport, Fast Paxos, 2006). A rule that violates the first
inequality is refused. The choice of f ensures the second.
"""

import math
from typing import NamedTuple, override

from polity_cli.errors import BadInput

_MILLION = 1_000_000


class QuorumRule(NamedTuple):
    """A share of the voters and a minimum. The share is in millionths, so that all nodes round it alike."""

    millionths: int
    min_votes: int

    def __call__(self, population: int) -> int:
        """Return the quorum for `population` voters: more than the share, and at least `min_votes`."""
        return max(self.min_votes, min(population, population * self.millionths // _MILLION + 1))

    @override
    def __str__(self) -> str:
        percent = f"{self.millionths / 10_000:g}"
        return f"more than {percent} %, at least {self.min_votes}"


def QuorumPercentage(share: float, min_votes: int) -> QuorumRule:
    """Return a quorum rule. `QuorumPercentage(p, m)(n)` is `max(m, min(n, floor(n * p) + 1))`.

    Args:
        share: A quorum needs more than this fraction of the voters, from 0 to 1.
        min_votes: The smallest quorum, whatever the number of voters.

    Raises:
        BadInput: An argument is out of range.
    """
    if not 0 <= share <= 1:
        raise BadInput(
            f"the share of a quorum is a number from 0 to 1, not {share:g}", hint="half of the voters is 0.5"
        )
    if min_votes < 1:
        raise BadInput(f"a quorum has at least 1 vote, not {min_votes}", hint="use min_votes=1 or more")
    # Round up, so that more than 5/6 stays more than 5/6, but first remove the error of the float itself.
    millionths = math.ceil(round(share * _MILLION, 3))
    return QuorumRule(millionths, min_votes)


SimpleMajority = QuorumPercentage(0.5, 3)
"""The quorum rule that requires more than half of the voters, and at least 3."""


def classic_quorum(population: int, rule: QuorumRule) -> int:
    """Return q, the size of a classic quorum. Raises BadInput if the rule is unsafe or cannot be met."""
    needed = rule(population)
    majority = population // 2 + 1
    if needed < majority:
        raise BadInput(
            f"a quorum of {needed} of {population} voters is unsafe: two groups of voters could each elect "
            "a node (split brain)",
            hint=f"ask for at least {majority} of {population}: a share of 0.5 (50 percent) or more",
        )
    if needed > population:
        raise BadInput(
            f"the quorum rule ({rule}) requires {needed} votes, but there are only {population} voters",
            hint=f"add voters until there are {needed}, or lower the rule's minimum: see "
            "`polity voters rule --help`, or `polity found --help` for a new cluster",
        )
    return needed


def fast_quorum(population: int, classic: int) -> int:
    """Return f, the size of a fast quorum: the smallest number with 2f + q > 2n, but not below q."""
    return max(classic, (2 * population - classic) // 2 + 1)

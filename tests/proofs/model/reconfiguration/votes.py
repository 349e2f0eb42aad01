"""What is chosen in a state, and what may still be: the votes of its voters, counted in each epoch.

A tenure is chosen once, in one epoch, every roll of voters has a quorum of votes for it at one ballot; at a
fast ballot a fast quorum, and only where there is a single roll. After that its votes need not be remembered.
Neither need votes that can never be completed: nothing sent later brings them back, as every vote is asked
for before the first one is cast. The exception is a vote for an old horizon, which a coordinator may hand on.
"""

from collections.abc import Iterator, Sequence

from tests.proofs.model.interning import Interner
from tests.proofs.model.reconfiguration import past
from tests.proofs.model.reconfiguration.voters import Vote, Voters
from tests.proofs.simulator.voter_lists import QUORUMS

Masks = tuple[tuple[int, ...], ...]
"""For each voter, the sets of votes that it may come to have cast."""


class Votes:
    """Counts the votes of voters of these kinds: 0 only old, 1 old and new, 2 only new."""

    def __init__(
        self, voters: Voters, kinds: Sequence[int], first_epoch: int, *, forgets: bool = True
    ) -> None:
        self._voters, self._forgets = voters, forgets
        old = frozenset(i for i, kind in enumerate(kinds) if kind < 2)
        new = frozenset(i for i, kind in enumerate(kinds) if kind > 0)
        self._voter_sets = dict(enumerate([(old,), (old, new), (new,)], start=first_epoch))
        self.chosen: Interner[int] = Interner()
        """What is chosen, as a set of votes."""
        self._masks_of: dict[tuple[int, int, int], tuple[int, ...]] = {}
        self._trimmed: dict[tuple[int, int], int] = {}
        self._castable: dict[tuple[int, int, int], int] = {}
        self._enough: dict[tuple[int, int], bool] = {}
        self._counted: dict[tuple[int, ...], tuple[int, int]] = {}
        self._possible: dict[tuple[int, ...], int] = {}

    def is_enough(self, vote: int, voters: int) -> bool:
        """True if a vote is chosen once these voters, a set of bits, have cast it."""
        key = (vote, voters)
        known = self._enough.get(key)
        if known is None:
            it = self._voters.votes.items[vote]
            voter_sets = self._voter_sets[it.epoch]
            known = self._enough[key] = (len(voter_sets) == 1 or not it.ballot.is_fast) and all(
                sum(voters >> i & 1 for i in voter_set) >= QUORUMS[len(voter_set)][it.ballot.kind]
                for voter_set in voter_sets
            )
        return known

    def count(
        self, chosen: int, voters: tuple[int, ...], sent: int, asked: int
    ) -> tuple[int, tuple[int, ...]]:
        """What is chosen now, and the voters without the votes that need not be remembered."""
        items = self._voters.voters.items
        cast = tuple([items[voter].votes for voter in voters])
        known = self._counted.get(cast)
        if known is None:
            every = 0
            for mask in cast:
                every |= mask
            known = self._counted[cast] = every, self._all_enough(every, cast)
        if not known[0]:
            return chosen, voters
        if known[1]:
            chosen = self.chosen(self.chosen.items[chosen] | known[1])
        if not self._forgets:
            return chosen, voters
        inherited = sum(1 << i for i in bits(known[0]) if self._voters.votes.items[i].ballot == past.HORIZON)
        kept = (self.possible(voters, sent, asked) | inherited) & ~self.chosen.items[chosen]
        if not known[0] & ~kept:
            return chosen, voters
        return chosen, tuple([self._trim(voter, kept) for voter in voters])

    def _all_enough(self, votes: int, masks: tuple[int, ...]) -> int:
        """Those of these votes that would be chosen if each voter had cast the votes of its mask."""
        return sum(
            1 << i
            for i in bits(votes)
            if self.is_enough(i, sum((mask >> i & 1) << k for k, mask in enumerate(masks)))
        )

    def _trim(self, voter: int, kept: int) -> int:
        it = self._voters.voters.items[voter]
        if it.votes & ~kept == 0:
            return voter
        key = (voter, it.votes & kept)
        known = self._trimmed.get(key)
        if known is None:
            known = self._trimmed[key] = self._voters.voters(it._replace(votes=it.votes & kept))
        return known

    # What may still be chosen.

    def masks(self, voters: Sequence[int], sent: int, asked: int) -> Masks:
        return tuple(self._masks(voter, sent, asked) for voter in voters)

    def _masks(self, voter: int, sent: int, asked: int) -> tuple[int, ...]:
        """The sets of votes that a voter may come to have cast, without those that are part of others."""
        key = (voter, sent, asked)
        known = self._masks_of.get(key)
        if known is None:
            masks = {self._voters.voters.items[v].votes for v in self._voters.reachable(voter, sent, asked)}
            known = tuple(a for a in masks if not any(a != b and a & b == a for b in masks))
            self._masks_of[key] = known
        return known

    def possible(self, voters: Sequence[int], sent: int, asked: int) -> int:
        """The votes each of which may still be chosen, as a set."""
        castable = self._castable
        every = 0
        masks = []
        for voter in voters:
            mask = castable.get((voter, sent, asked))
            if mask is None:
                mask = 0
                for more in self._masks(voter, sent, asked):
                    mask |= more
                castable[voter, sent, asked] = mask
            masks.append(mask)
            every |= mask
        key = tuple(masks)
        known = self._possible.get(key)
        if known is None:
            known = self._possible[key] = self._all_enough(every, key)
        return known

    def may_both(self, one: int, other: int, masks: Masks) -> bool:
        """True if both of these votes may be chosen together."""

        def some(position: int, first: int, second: int) -> bool:
            if position == len(masks):
                return self.is_enough(one, first) and self.is_enough(other, second)
            ways = {(mask >> one & 1, mask >> other & 1) for mask in masks[position]}
            return any(
                some(position + 1, first | a << position, second | b << position)
                for a, b in sorted(ways, reverse=True)
            )

        return some(0, 0, 0)

    def votes_of(self, mask: int) -> list[Vote]:
        return [self._voters.votes.items[i] for i in bits(mask)]


def bits(mask: int) -> Iterator[int]:
    """The positions of the bits of a set."""
    while mask:
        low = mask & -mask
        yield low.bit_length() - 1
        mask ^= low

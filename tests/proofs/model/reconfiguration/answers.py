"""The answers that a proposer may hear in a state, and what it does then.

Voters of one kind are alike, so it only matters how many of each kind give which answer. The voters of many
states can give the same answers: what a proposer may hear of them is computed once.
"""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from tests.proofs.model.interning import Interner
from tests.proofs.model.reconfiguration.proposers import Action, Received
from tests.proofs.model.reconfiguration.voters import Twice
from tests.proofs.model.search import State

if TYPE_CHECKING:  # that module imports this one
    from tests.proofs.model.reconfiguration.space import ReconfigurationSpace

Option = list[tuple[int, int]]
"""What one voter may be once it has given its answer, each with the number of that answer."""
Picks = tuple[tuple[int, int], ...]
"""The positions of some voters, each with the place of an answer in its options."""
ReservationTaken = tuple[tuple[int, int, int], ...]
"""Answers: the position of each voter, what it is once it has given its answer, and the answer's number."""
Key = tuple[tuple[int, int], ...]
"""Answers: the kind of each voter, and the answer's number."""


class Answers:
    def __init__(self, space: ReconfigurationSpace) -> None:
        self._space = space
        self._kinds = space.groups
        self._actions: dict[tuple[int, int, Key], tuple[Action | None, bool]] = {}
        self._waits: dict[tuple[int, int, Key], Action | None] = {}
        self._replies: Interner[tuple[int, ...]] = Interner()
        self._replies_of: dict[int, tuple[Option, int]] = {}
        self._acting: dict[object, list[tuple[Picks, Action]]] = {}

    def acting(self, state: State, proposer: int, number: int) -> Iterator[tuple[ReservationTaken, Action]]:
        """Each set of answers on which a proposer acts, if it would not do the same on fewer of them."""
        options, twins = self._options(state, number)
        key = (proposer, number, twins, *[self._number(option) for option in options])
        known = self._acting.get(key)
        if known is None:
            known = self._acting[key] = []
            for picks, answers in self._choose(proposer, number, options, twins):
                action = self.needed_for(proposer, number, answers)
                if action is not None:
                    known.append((picks, action))
        for picks, action in known:
            yield _taken(options, picks), action

    def all(self, state: State, proposer: int, number: int) -> Iterator[tuple[ReservationTaken, Key]]:
        """Every set of answers that a proposer may hear, up to the one that makes it act."""
        options, twins = self._options(state, number)
        for picks, key in self._choose(proposer, number, options, twins):
            yield _taken(options, picks), key

    def heard(self, key: Key) -> Received:
        """These answers, from the first voters of each kind."""
        free = [first for first, _ in self._space.spans]
        heard = []
        for kind, reply in key:
            it = self._space.voters.replies.items[reply]
            heard += [(free[kind], each) for each in (it if isinstance(it, Twice) else (it,))]
            free[kind] += 1
        return tuple(heard)

    def _options(self, state: State, number: int) -> tuple[list[Option], int]:
        """The options of each voter, and the voters that are like the one before, as a set of bits."""
        questions, asked, voters = self._space.questions(number), self._space.asked(state[1]), state[3:]
        options = [self._space.voters.heard(voter, state[0], asked, questions) for voter in voters]
        twins = 0
        for i in range(1, len(voters)):
            if voters[i] == voters[i - 1] and self._kinds[i] == self._kinds[i - 1]:
                twins |= 1 << i
        return options, twins

    def _number(self, option: Option) -> int:
        """The number of the answers in an option, whatever becomes of the voter."""
        known = self._replies_of.get(id(option))
        if known is None:
            # The option itself is kept so that its id stays its own.
            known = option, self._replies(tuple([reply for _, reply in option]))
            self._replies_of[id(option)] = known
        return known[1]

    def _choose(
        self, proposer: int, number: int, options: list[Option], twins: int
    ) -> Iterator[tuple[Picks, Key]]:
        """Of two voters that are alike, the second one never gives an answer before that of the first."""
        picks: list[tuple[int, int]] = []

        def further(position: int, least: int) -> Iterator[tuple[Picks, Key]]:
            if position == len(options):
                yield tuple(picks), self._key(options, picks)
                return
            if least < 0:
                yield from further(position + 1, -1)
            for i in range(max(least, 0), len(options[position])):
                picks.append((position, i))
                action, is_open = self._action(proposer, number, self._key(options, picks))
                if action is not None or is_open:
                    yield from further(position + 1, i if twins >> (position + 1) & 1 else -1)
                picks.pop()

        yield from further(0, -1)

    def _key(self, options: list[Option], picks: Sequence[tuple[int, int]]) -> Key:
        return tuple(sorted([(self._kinds[position], options[position][i][1]) for position, i in picks]))

    # What a proposer does on these answers.

    def _action(self, proposer: int, number: int, key: Key) -> tuple[Action | None, bool]:
        """What it does, and whether it may wait for more answers."""
        known = self._actions.get((proposer, number, key))
        if known is None:
            machine = self._space.progress.items[number].machine
            assert machine is not None
            heard = self.heard(key)
            action = self._space.proposers.on_reply(proposer, machine, heard) if heard else None
            is_open = self._space.proposers.listen(proposer, machine, heard) is not None
            known = self._actions[proposer, number, key] = action, is_open
        return known

    def needed_for(self, proposer: int, number: int, key: Key) -> Action | None:
        """What it does, if it would not do the same on fewer answers."""
        action = self.action_or_wait(proposer, number, key)
        fewer = [key[:i] + key[i + 1 :] for i in range(len(key))]
        if action is None or any(self.action_or_wait(proposer, number, less) == action for less in fewer):
            return None
        return action

    def action_or_wait(self, proposer: int, number: int, key: Key) -> Action | None:
        if not key:
            return None
        action = self._action(proposer, number, key)[0]
        if action is not None:
            return action
        if (proposer, number, key) not in self._waits:
            machine = self._space.progress.items[number].machine
            assert machine is not None
            self._waits[proposer, number, key] = self._space.proposers.wait(
                proposer, machine, self.heard(key)
            )
        return self._waits[proposer, number, key]


def _taken(options: list[Option], picks: Picks) -> ReservationTaken:
    return tuple([(position, *options[position][i]) for position, i in picks])

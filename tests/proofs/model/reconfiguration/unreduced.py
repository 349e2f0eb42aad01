"""The same exploration without its reductions, to compare with.

Voters take messages one by one, each in a step of its own, whether a proposer waits for the answer or not. A
proposer may hear any number of answers more than it needs.
"""

from collections.abc import Iterator
from typing import NamedTuple

from polity_cli.core.consensus.operation import Outcome
from tests.proofs.model.ids import Order
from tests.proofs.model.reconfiguration.answers import Answers, Key
from tests.proofs.model.reconfiguration.cases import Case
from tests.proofs.model.reconfiguration.proposers import Action
from tests.proofs.model.reconfiguration.space import Act, ReconfigurationSpace
from tests.proofs.model.reconfiguration.voters import Message, Vote, Voters
from tests.proofs.model.reconfiguration.votes import bits
from tests.proofs.model.search import State


class _Voters(Voters):
    """Voters that are heard only as they are."""

    def reachable(self, voter: int, sent: int, asked: int) -> dict[int, list[tuple[int, int]]]:
        return {voter: []}

    def heard(self, voter: int, sent: int, asked: int, questions: tuple[int, ...]) -> list[tuple[int, int]]:
        return [it for it in super().heard(voter, sent, asked, questions) if it[0] == voter]


class _Answers(Answers):
    """Proposers act also on more answers than they need."""

    def needed_for(self, proposer: int, number: int, key: Key) -> Action | None:
        return self.action_or_wait(proposer, number, key)


class _Space(ReconfigurationSpace):
    voters_of = _Voters
    answers_of = _Answers
    prunes = False

    def voter_steps(self, state: State) -> Iterator[State]:
        asked = self.asked(state[1])
        for at, voter in enumerate(state[3:], start=3):
            for bit in bits(state[0]):
                after = self.voters.take(voter, bit, bool(asked >> bit & 1))
                if after != voter:
                    yield self._canonical((*state[:at], after, *state[at + 1 :]))

    def _useful_to(self, voter: int, sent: int, asked: int) -> int:
        return sent


class Reached(NamedTuple):
    """What an exploration reached, in values that do not depend on its numbers."""

    states: int
    outcomes: set[tuple[int, Outcome]]
    sent: set[tuple[type, Message]]
    chosen: set[Vote]
    """Every vote that is chosen, or may be chosen later, in some state."""


def reached(case: Case, order: Order, *, reduced: bool) -> Reached:
    space = ReconfigurationSpace(case, order) if reduced else _Space(case, order)
    seen = {space.start()}
    frontier = list(seen)
    outcomes: set[tuple[int, Outcome]] = set()
    chosen = 0
    for state in frontier:  # which grows
        chosen |= space.votes.chosen.items[state[2]]
        chosen |= space.votes.possible(state[3:], state[0], space.asked(state[1]))
        acts: list[tuple[Act | None, State]] = list(space.acts(state))
        if isinstance(space, _Space):
            acts += [(None, after) for after in space.voter_steps(state)]
        for act, after in acts:
            if act is not None and act.action.outcome is not None:
                outcomes.add((act.proposer, act.action.outcome))
            if after not in seen:
                seen.add(after)
                frontier.append(after)
    sent = {(type(it), it) for it in space.voters.messages.items}
    return Reached(len(seen), outcomes, sent, set(space.votes.votes_of(chosen)))

"""All that an operation can do next, given the answers that there are.

Others notice an operation only when it sends something or ends. Until then it has merely heard answers, and
it may as well hear them just before it acts. So `reactions` tries every order of hearing some of the answers,
then perhaps of waiting or giving up, until the operation enters another phase or ends.
"""

from collections.abc import Iterator
from typing import NamedTuple

from polity_cli.core.consensus import proposer
from polity_cli.core.consensus.messages import State
from polity_cli.core.consensus.operation import OperationPhase, Proposer, Purpose, Verdict
from tests.proofs.model.ids import Order
from tests.proofs.model.interning import Interner
from tests.proofs.model.operations.cases import Case
from tests.proofs.model.operations.transitions import SOMEBODY, Action, Assumptions, Received, Transitions


class _Listening(NamedTuple):
    """An operation that has heard answers: `heard` by voter and answer, and what it can do without more of
    them.

    Answers and actions are by number.
    """

    proposer: Proposer
    heard: tuple[tuple[int, int], ...]
    actions: tuple[int, ...]


class Reactions(Transitions):
    def __init__(self, case: Case, order: Order, assume: Assumptions) -> None:
        super().__init__(case, order, assume)
        self._answers: Interner[State] = Interner()
        self._actions_by_number: Interner[Action] = Interner()
        self._results: Interner[tuple[object, ...]] = Interner()
        self._result_of: list[int] = []
        """For each action, a number that it shares with those that differ only in what led to them."""
        self._listening: list[_Listening] = []
        self._numbers: dict[tuple[int, Proposer], int] = {}
        self._after_hearing: dict[tuple[int, int, int], tuple[tuple[int, ...], int | None]] = {}

    def reactions(self, op: int, c: Proposer, answers: tuple[frozenset[State], ...]) -> list[Action]:
        """All that an operation can do next, if these answers of voter 0, of voter 1, ... have arrived."""
        return [action for paced in self.at_each_pace(c) for action in self._reactions(op, paced, answers)]

    def _reactions(self, op: int, c: Proposer, answers: tuple[frozenset[State], ...]) -> list[Action]:
        alike = [answers.index(answer) for answer in answers]
        offers = [(i, self._answers(s)) for i, states in enumerate(answers) for s in sorted(states)]
        found: dict[int, tuple[int, tuple[tuple[int, int], ...]]] = {}
        waiting: list[tuple[int, tuple[tuple[int, int], ...]]] = [(self._listen(op, c), ())]
        seen: set[object] = set()
        for now, heard in waiting:  # which grows
            for action in self._listening[now].actions:
                found.setdefault(self._result_of[action], (action, heard))
            for i, answer in self._different(now, offers, alike):
                actions, after = self._hear_one(op, now, i, answer)
                for action in actions:
                    found.setdefault(self._result_of[action], (action, (*heard, (i, answer))))
                if after is not None:
                    mark = self._likeness(after, alike)
                    if mark not in seen:
                        seen.add(mark)
                        waiting.append((after, (*heard, (i, answer))))
        return [
            self._actions_by_number.items[action]._replace(
                heard=tuple((i, self._answers.items[s]) for i, s in heard)
            )
            for action, heard in found.values()
        ]

    def _listen(self, op: int, c: Proposer) -> int:
        c = c._replace(wake_at_s=0.0)
        number = self._numbers.get((op, c))
        if number is None:
            heard = tuple(
                (self.voters.index(v), self._answers(s._replace(voter=SOMEBODY))) for v, s in c.states
            )
            actions = [*self._woken(op, c, ()), *self._given_up(op, c, ())]
            number = self._numbers[op, c] = len(self._listening)
            self._listening.append(_Listening(c, heard, tuple(map(self._number, actions))))
        return number

    def _number(self, action: Action) -> int:
        number = self._actions_by_number(action)
        if number == len(self._result_of):
            self._result_of.append(self._results((action.proposer, action.sent, action.outcome)))
        return number

    def _hear_one(self, op: int, now: int, voter: int, answer: int) -> tuple[tuple[int, ...], int | None]:
        """What an operation does after one more answer, or else its new state, if that is another one."""
        key = (now, voter, answer)
        known = self._after_hearing.get(key)
        if known is None:
            before = self._listening[now].proposer
            step = self.on_reply(op, before, self._answers.items[answer]._replace(voter=self.voters[voter]))
            after = step.state
            known = (), None
            if after.phase is not before.phase or step.send:
                known = tuple(map(self._number, self._actions(op, step, (), ""))), None
            elif after._replace(wake_at_s=0.0) != before:
                known = (), self._listen(op, after)
            self._after_hearing[key] = known
        return known

    def _different(
        self, now: int, offers: list[tuple[int, int]], alike: list[int]
    ) -> Iterator[tuple[int, int]]:
        """The answers to hear next; of voters whose answers are all the same, those of one are enough."""
        if not self.assume.answers:
            yield from offers
            return
        heard = dict(self._listening[now].heard)
        tried = set()
        for i, answer in offers:
            known = heard.get(i)
            mark = (alike[i], known, answer)
            if mark not in tried and answer != known:
                tried.add(mark)
                yield i, answer

    def _likeness(self, now: int, alike: list[int]) -> object:
        """Equal for operations that heard the same from voters whose answers are the same."""
        if not self.assume.answers:
            return now
        return tuple(sorted([(alike[i], answer) for i, answer in self._listening[now].heard]))

    def _woken(self, op: int, c: Proposer, heard: Received) -> list[Action]:
        step = self._with_ids(op, c.attempts, lambda d: proposer.wake(c, 0.0, d))
        if step.state.phase is c.phase:
            return []  # it only asks again
        return self._actions(op, step, heard, "has waited long enough")

    def _given_up(self, op: int, c: Proposer, heard: Received) -> list[Action]:
        """Giving up with the verdict `unknown` is no more than dying, and left out."""
        never_asked = c.attempts == 0 or (c.attempts == 1 and c.phase is OperationPhase.PREPARE)
        if c.order.purpose is Purpose.QUERY or (never_asked and self.assume.answers):
            return []
        step = proposer.give_up(c)
        assert step.state.outcome is not None
        if step.state.outcome.verdict is Verdict.UNKNOWN:
            return []
        return self._actions(op, step, heard, "has no more time")

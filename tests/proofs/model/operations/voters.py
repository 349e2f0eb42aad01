"""The states that a voter can have, by number, and what a message makes of each.

A voter's state is its register, the answers that each operation may still hear from it, and the votes that it
ever cast. What becomes of it depends on nothing else but what the operations are asking.

A voter can answer a read at any time and at no cost. So of such answers its state keeps at most one, that of
an earlier register: when the register changes, the answer given before is either under way to the read or
not. If it is, the read hears that answer, else that of the present register. Hearing a newer answer after an
older one is the same as hearing the newer one alone: had the older one settled anything, the read would be
over, and fewer answers settle nothing that more of them leave open.
"""

from itertools import product
from typing import NamedTuple

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.operation import OperationPhase, Proposer
from polity_cli.core.consensus.tally import Chosen
from tests.proofs.checkers.invariants import check_register
from tests.proofs.model.ids import Order, operation_of
from tests.proofs.model.interning import Interner
from tests.proofs.model.operations.cases import Case
from tests.proofs.model.operations.reactions import Reactions
from tests.proofs.model.operations.safety import History
from tests.proofs.model.operations.transitions import Assumptions
from tests.proofs.simulator.faults import Route


class Voter(NamedTuple):
    """`answers` are the number of a set of answers for each operation, `votes` a set of bits."""

    register: Register
    answers: tuple[int, ...]
    votes: int


class Progress(NamedTuple):
    """How far an operation is: not begun, active with the state `proposer`, or over.

    `start` is the term in which it began. `denied` says that it ended, or may have ended, with a verdict by
    which its claim must never be chosen. `since` is the newest ballot that was chosen when it last sent
    something. See `outcomes.py`.
    """

    begun: bool = False
    proposer: Proposer | None = None
    start: int = 0
    denied: bool = False
    since: Ballot = ZERO


class Voters:
    """Computes each state of a voter once. All values that make up a state of the model are interned here."""

    def __init__(self, case: Case, order: Order, assume: Assumptions) -> None:
        self.case, self.assume = case, assume
        self.rules = Reactions(case, order, assume)
        self.messages: Interner[m.Message] = Interner()
        self.answers: Interner[frozenset[m.State]] = Interner()
        self.voters: Interner[Voter] = Interner()
        self.progress: Interner[Progress] = Interner()
        self.ops: Interner[tuple[int, ...]] = Interner()
        """The progress of all operations."""
        self.histories: Interner[History] = Interner()
        self._votes: Interner[Chosen] = Interner()
        self._answered: dict[tuple[Register, m.Message, Route], tuple[Register, m.State | None]] = {}
        self._effects: dict[int, tuple[int, int, int]] = {}
        self._offers: dict[tuple[int, int, int], int] = {}
        self._without_chosen: dict[tuple[int, int], int] = {}

    def _answer(
        self, register: Register, message: m.Message, route: Route
    ) -> tuple[Register, m.State | None]:
        key = (register, message, route)
        known = self._answered.get(key)
        if known is None:
            known = self._answered[key] = self.rules.answer(register, message, route)
        return known

    def _effects_on(self, voter: int) -> tuple[int, int, int]:
        """How many messages were considered, which of them change the voter now, and which may ever do so."""
        known = self._effects.get(voter, (0, 0, 0))
        if known[0] == len(self.messages.items):
            return known
        register = self.voters.items[voter].register
        _, now, ever = known
        for i, message in enumerate(self.messages.items[known[0] :], start=known[0]):
            if not isinstance(message, m.Read):
                now |= (
                    any(self._answer(register, message, route)[0] != register for route in self.case.ways)
                    << i
                )
                ever |= (not self.rules.is_spent(register, message)) << i
        known = self._effects[voter] = (len(self.messages.items), now, ever)
        return known

    def _after_message(self, voter: int, message: m.Message, route: Route, ops: int) -> tuple[int, ...]:
        """The states that a voter may have once it has received a message."""
        before = self.voters.items[voter]
        register, reply = self._answer(before.register, message, route)
        check_register("a voter", before.register, register)
        votes = before.votes
        if (register.accepted, register.tenure) != (before.register.accepted, before.register.tenure):
            votes |= 1 << self._votes(Chosen(register.accepted, register.tenure))
            if isinstance(message, m.Stand) and register.accepted.is_fast:
                votes |= 1 << self._votes(Chosen(message.base, message.vacancy))
        choices = []
        for op, number in enumerate(self.ops.items[ops]):
            progress = self.progress.items[number]
            if self._reads_step_by_step(progress):
                kept = {before.answers[op]}
                if not self.answers.items[before.answers[op]]:
                    # The answer from before this change is under way to the read, or it is not.
                    earlier = self._answers_now(op, progress, before.register, set())
                    if earlier != self._answers_now(op, progress, register, set()):
                        kept.add(earlier)
            else:
                answers = set(self.answers.items[before.answers[op]])
                if reply is not None and operation_of(reply.attempt) == op:
                    answers.add(reply)
                kept = {self._kept(op, progress, register, answers)}
            choices.append(sorted(kept))
        return tuple(self.voters(Voter(register, kept, votes)) for kept in product(*choices))

    def _reads_step_by_step(self, progress: Progress) -> bool:
        step_by_step = self.assume.answers and not self.assume.reads
        return (
            step_by_step and progress.proposer is not None and progress.proposer.phase is OperationPhase.READ
        )

    def _kept(self, op: int, progress: Progress, register: Register, answers: set[m.State]) -> int:
        """The answers that an operation may still hear of a voter with this register."""
        if self._reads_step_by_step(progress):
            assert progress.proposer is not None
            attempt = progress.proposer.attempt
            return self.answers(frozenset(answer for answer in answers if answer.attempt == attempt))
        return self._answers_now(op, progress, register, answers)

    def _answers_now(self, op: int, progress: Progress, register: Register, answers: set[m.State]) -> int:
        """These answers, and those that a voter can give without a change of its register."""
        c = progress.proposer
        if c is None or (self.assume.reads and c.phase is OperationPhase.READ):
            return self.answers(frozenset())
        asked = [c.message]
        if not self.assume.answers and c.phase is OperationPhase.ACCEPT:
            first = OperationPhase.PREPARE if c.stood is None else OperationPhase.STAND
            asked.append(c._replace(phase=first, proposal=c.stood).message)
        for message, route in product(asked, self.case.ways):
            after, reply = self._answer(register, message, route)
            if after == register and reply is not None:
                answers.add(reply)
        relevant = (self.rules.relevant(op, c, answer) for answer in answers)
        return self.answers(frozenset(answer for answer in relevant if answer is not None))

    def _forget_chosen(self, voter: int, history: int) -> int:
        """The voter without its votes for what is chosen, which the history has."""
        known = self._without_chosen.get((voter, history))
        if known is None:
            it = self.voters.items[voter]
            chosen = sum(1 << self._votes(c) for c in self.histories.items[history].chosen)
            known = self._without_chosen[voter, history] = self.voters(it._replace(votes=it.votes & ~chosen))
        return known

    def _offer(self, op: int, progress: int, voter: int) -> int:
        """The answers of a voter that the operation may hear now."""
        key = (op, progress, voter)
        known = self._offers.get(key)
        if known is None:
            it = self.voters.items[voter]
            known = it.answers[op]
            if self._reads_step_by_step(self.progress.items[progress]) and not self.answers.items[known]:
                known = self._answers_now(op, self.progress.items[progress], it.register, set())
            self._offers[key] = known
        return known

    def _after_question(self, voter: int, op: int, progress: Progress) -> int:
        """The voter once an operation asks what it asks now."""
        it = self.voters.items[voter]
        answers = list(it.answers)
        answers[op] = self._kept(op, progress, it.register, set(self.answers.items[answers[op]]))
        return self.voters(it._replace(answers=tuple(answers)))

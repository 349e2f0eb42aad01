"""One step of a voter or of an operation, computed by the shipped functions.

Nothing here decides anything. A voter's step is `handler.answer` on a ledger in memory, wire format included.
An operation's step is what `proposer.start`, `on_reply`, `wake` and
`give_up` make of answers. They are looked up
in their modules at each call, so that a bug planted there is what gets explored. Each step is computed for
each of the case's ways.

**What is left out of an operation's state.** Counters and times, and the answers of earlier phases, decide
nothing: with `RetryTiming(asks=1, reads=1)` any wait may end at any time. `reduced` and `relevant` leave out
more, and `is_spent` tells which messages can never change a register again. These three know the shipped
rules, which a planted bug may have changed; `Assumptions` say which of them may be used. Tests compare
explorations with and without them.
"""

from collections.abc import Callable
from itertools import repeat
from typing import NamedTuple

from polity_cli.core.consensus import acceptor, proposer
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.machine import Step as ProposerStep
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.operation import OperationPhase, Outcome, Proposer, RetryTiming
from polity_cli.core.consensus.operation import Order as VoterChange
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import VACANT, VOTER_LIST
from polity_cli.core.voter import handler
from tests.proofs.model import ways
from tests.proofs.model.ids import Order, Randomness, claim_of
from tests.proofs.model.operations.cases import Case
from tests.proofs.simulator.faults import Route
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.voter_lists import POLITY, ROLE, first_voter_list, majority_of, voter_id

PACE = RetryTiming(asks=1, reads=1)
SOMEBODY = b"somebody"
"""The voter's id in answers, where it does not matter which voter gave them."""

Received = tuple[tuple[int, m.State], ...]
"""Answers, each with the number of its voter, in the order in which they were heard."""


class Assumptions(NamedTuple):
    """What reductions may rely on: that `answers`, `messages` and `reads` are handled as shipped."""

    answers: bool = True
    messages: bool = True
    reads: bool = True


ALL = Assumptions()
NOT_ANSWERS = Assumptions(answers=False, reads=False)
NOT_MESSAGES = Assumptions(messages=False)
NOT_READS = Assumptions(reads=False)


class Action(NamedTuple):
    """What an operation may do next, after the answers `heard`; `cause` says in words what else led to it.

    `proposer` is its state then, or None if it ends with `outcome`.
    """

    proposer: Proposer | None
    sent: m.Message | None
    outcome: Outcome | None
    heard: Received
    cause: str


class Receive(NamedTuple):
    """A voter with this number receives a message, which came this way."""

    voter: int
    message: int
    route: Route


class Act(NamedTuple):
    """An operation takes an action."""

    op: int
    action: int


Step = Receive | Act


class _Ledger(MemoryLedger):
    def hold(self, register: Register) -> None:
        self._registers[ROLE] = register


def _without_serial(reply: m.Reply | None) -> m.State | None:
    """A voter's answer without its ledger's serial, which no rule reads; a refusal is no answer here."""
    return reply._replace(serial=0) if isinstance(reply, m.State) else None


class Transitions:
    """The steps in a case whose ballots have this order."""

    def __init__(self, case: Case, order: Order, assume: Assumptions) -> None:
        self.ops, self.assume = case.all_ops, assume
        self.paces = [ways.paced(PACE, route) for route in case.ways]
        self.voters = [voter_id(i) for i in range(case.n)]
        self.voter_list = first_voter_list(majority_of(*range(case.n)))
        self._ranks = {attempt: rank for rank, attempt in enumerate(order, start=1)}
        self._ledger = _Ledger(SOMEBODY)
        with self._ledger.transaction(VOTER_LIST) as turn:
            turn.enter(turn.me._replace(polity=POLITY, epoch=self.voter_list.epoch, digest=b"d" * 16))

    # A voter.

    def answer(self, register: Register, message: m.Message, route: Route) -> tuple[Register, m.State | None]:
        """The register after a message that came this way, and the answer."""
        self._ledger.hold(register)
        reply = ways.answer(self._ledger, message, route)
        return self._ledger.register(ROLE), _without_serial(reply)

    def handle(self, register: Register, message: m.RoleQuery) -> tuple[Register, m.State | None]:
        """The same without the wire format, for runs that are too many to encode."""
        self._ledger.hold(register)
        reply = _without_serial(handler.handle(self._ledger, message))
        return self._ledger.register(ROLE), reply

    def is_spent(self, register: Register, message: m.Message) -> bool:
        """True if a message can never again change this register, nor any that it may become."""
        if not self.assume.messages:
            return False
        match message:
            case m.Prepare(ballot=ballot) | m.Stand(ballot=ballot):
                return register.promised >= ballot
            case m.Accept(ballot=ballot):
                return register.promised > ballot or register.accepted == ballot
            case m.Announce(ballot=ballot):
                known = register.confirmed_ballot >= ballot
                return known and (register.promised > ballot or register.accepted == ballot)
        return True

    # An operation begins.

    def claim_of(self, op: int) -> bytes:
        """The claim of the tenures that the operation proposes."""
        of = self.ops[op].of
        return claim_of(op if of is None else of, self.ops[op].purpose)

    def begin(self, op: int, hint: Register | None) -> list[Action]:
        """The first actions of an operation with this local ledger; some orders of ballots allow none."""
        return self._actions(op, self._with_ids(op, 0, self._beginning(op, hint, alive=None)), (), "begins")

    def first_read(self, op: int) -> Proposer:
        """An operation without a local ledger, which reads first."""
        read = self._with_ids(op, 0, self._beginning(op, None, alive=())).state
        return read._replace(alive=frozenset(self.voters))

    def begin_after_read(self, op: int, base: Chosen | None) -> list[Action]:
        """The first actions of an operation that has read and found this vacancy settled, or nothing."""
        actions = []
        for read in self.at_each_pace(self.first_read(op)):
            after = self._after_read(op, read, base)
            if after.state.phase is OperationPhase.PREPARE if base is None else after.state.base == base:
                actions += self._actions(op, after, (), "begins, and has read")
        return actions

    def _beginning(
        self, op: int, local: Register | None, *, alive: tuple[bytes, ...] | None
    ) -> Callable[[Randomness], ProposerStep[Proposer]]:
        spec = self.ops[op]
        claim = self.claim_of(op)
        order = VoterChange(
            spec.purpose, ROLE, spec.node, claim, spec.holder, spec.term, slot=spec.slot, to=spec.to
        )
        return lambda rng: proposer.start(
            order, self.voter_list, local=local, alive=alive, now_s=0.0, rng=rng, pace=PACE
        )

    # An operation goes on.

    def at_each_pace(self, c: Proposer) -> list[Proposer]:
        """The operation as its runner leaves it before a step, for each way by which answers may come."""
        return [c._replace(pace=pace) for pace in self.paces]

    def yielded(self, op: int, c: Proposer) -> Proposer:
        """An operation that has heard nothing, yields and reads."""
        yields = self._with_ids(op, c.attempts, lambda d: proposer.wake(c, 0.0, d)).state
        read = self._with_ids(op, c.attempts, lambda d: proposer.wake(yields, 0.0, d)).state
        assert read.phase is OperationPhase.READ
        return self.reduced(op, read)

    def end_after_read(self, op: int, c: Proposer, chosen: Chosen) -> list[Action]:
        """How an operation ends whose read finds this settled; nothing if it goes on."""
        steps = [self._after_read(op, read, chosen) for read in self.at_each_pace(c)]
        cause = "finds settled what is chosen"
        return [
            action for step in steps if step.state.outcome for action in self._actions(op, step, (), cause)
        ]

    def _after_read(self, op: int, c: Proposer, settled: Chosen | None) -> ProposerStep[Proposer]:
        """What an operation does once all voters show this accepted, or no two of them the same."""
        step = ProposerStep(c)
        for i, voter in enumerate(self.voters):
            ballot, tenure = settled or (Ballot(0, bytes((i + 1,))), VACANT)
            head = (c.attempt, voter, POLITY, self.voter_list.epoch)
            step = self.on_reply(op, step.state, m.State(*head, ZERO, ballot, tenure, ZERO, VACANT))
            if step.state.phase is not OperationPhase.READ:
                return step
        unsettled = step.state
        return self._with_ids(op, c.attempts, lambda d: proposer.wake(unsettled, 0.0, d))

    def on_reply(self, op: int, c: Proposer, state: m.State) -> ProposerStep[Proposer]:
        return self._with_ids(op, c.attempts, lambda d: proposer.on_state(c, state, 0.0, d))

    def _with_ids(
        self, op: int, attempts: int, act: Callable[[Randomness], ProposerStep[Proposer]]
    ) -> ProposerStep[Proposer]:
        """Act with the id of a read; if a ballot used that, act again with the id and rank of a ballot."""
        read = bytes((0xF0, op, attempts)) + bytes(5)
        step = act(Randomness(repeat(read)))
        if step.state.ballot.proposer == read:
            rank = self._rank(op, attempts)
            step = act(Randomness(repeat(bytes((rank, op, attempts)) + bytes(5)), rank))
        return step

    def _rank(self, op: int, attempts: int) -> int:
        """The round of an operation's next ballot."""
        return self._ranks.get((op, attempts), 0xBF)

    def _actions(self, op: int, step: ProposerStep[Proposer], heard: Received, cause: str) -> list[Action]:
        """The actions that a step of the shipped code amounts to. A wait after yielding ends at once."""
        c = step.state
        if c.phase is OperationPhase.YIELD:
            yielded = c
            step = self._with_ids(op, c.attempts, lambda d: proposer.wake(yielded, 0.0, d))
            cause = f"{cause}, yields".removeprefix(", ")
            if self.assume.reads and self.goes_on(op, c):
                after_read = self._after_read(op, step.state, None)
                return [
                    *self._actions(op, after_read, heard, f"{cause}, has read"),
                    *self._actions(op, step, heard, cause),
                ]
            c = step.state
        if c.attempts > self.ops[op].ballots:
            return []
        if c.outcome is not None:
            news = None
            if c.outcome.chosen is not None:
                news = m.Announce(POLITY, self.voter_list.epoch, ROLE, *c.outcome.chosen)
            return [Action(None, news, without_counts(c.outcome), heard, cause)]
        return (
            [Action(self.reduced(op, c), step.send[0] if step.send else None, None, heard, cause)]
            if self._fits(op, c)
            else []
        )

    def _fits(self, op: int, c: Proposer) -> bool:
        """True if its ballot has its place in the case's order, and so may have the next one."""
        if c.attempts and c.ballot.round > self._rank(op, c.attempts - 1):
            return False
        return not self.goes_on(op, c) or c.highest_round < self._rank(op, c.attempts)

    def goes_on(self, op: int, c: Proposer) -> bool:
        """True if there may be another ballot, for which the rounds seen matter."""
        return c.attempts < self.ops[op].ballots

    # What decides nothing.

    def reduced(self, op: int, c: Proposer) -> Proposer:
        """The state of an operation without what its phase never reads again."""
        c = c._replace(states=(), asks=1, round_trips=0, wake_at_s=0.0, unsettled=0, pace=PACE)
        if not self.assume.answers:
            return c
        c = c._replace(highest_round=0)
        if c.phase is not OperationPhase.STAND:
            c = c._replace(base=Chosen(ZERO, VACANT))
        if c.phase is OperationPhase.READ:
            c = c._replace(ballot=ZERO, stood=None, proposal=None, verdict=None)
        return c

    def relevant(self, op: int, c: Proposer, answer: m.State) -> m.State | None:
        """What the phase may still read in an answer; None if that is nothing."""
        if not self.assume.answers:
            return answer
        if answer.attempt != c.attempt:
            return None
        highest = max(answer.promised.round, answer.confirmed_ballot.round)
        if self.goes_on(op, c) and highest >= self._rank(op, c.attempts):
            return None
        if c.phase is OperationPhase.READ:
            return answer._replace(promised=ZERO)
        is_no = c.phase is OperationPhase.STAND and acceptor.is_no(answer, c.base.ballot, c.ballot)
        is_vote = c.phase is OperationPhase.STAND and answer.accepted == c.base.ballot.fast
        agrees = (
            answer.accepted == c.ballot if c.phase is OperationPhase.ACCEPT else answer.promised == c.ballot
        )
        if not (is_no or is_vote or agrees):
            return None
        if c.phase is OperationPhase.ACCEPT:
            answer = answer._replace(promised=c.ballot)
        return answer if is_no else answer._replace(confirmed_ballot=ZERO, confirmed=VACANT)


def without_counts(outcome: Outcome) -> Outcome:
    """An outcome without what differs from run to run, and no promise is about."""
    empty: frozenset[bytes] = frozenset()
    return outcome._replace(yes=empty, no=empty, required=0, population=0, round_trips=0, silent=())

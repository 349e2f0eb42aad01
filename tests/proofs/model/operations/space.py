"""The states of a case and the steps between them, as tuples of small numbers.

A state is `(messages, ops, history, voter, voter, ...)`:

    messages   a set of bits: every query and announcement sent so far that can still change a register
    ops        number of the `Progress` of all operations
    history    number of a `History`: what is chosen
    voter      number of a `Voter`

Messages and answers are never removed while they can still matter. This covers loss (a message is not taken),
copies (it is taken again), any order and any delay. A voter that crashes before it saves has not taken the
message; one that crashes before it replies gave an answer that nobody hears; an operation whose process dies
takes no further step. None of these needs a step of its own.

The rules only compare the ids of voters, and the local ledger of an operation may be that of any voter. So
states that differ only by the order of their voters are one state. An answer that changes no register is
given at once, whenever a voter can give it: whether it is heard is up to the operation.

See `pruning.py` for what is dropped from a state, and `outcomes.py` for operations that end.
"""

from itertools import count
from typing import NamedTuple

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.operation import OperationPhase, Verdict
from polity_cli.core.consensus.tally import Chosen
from tests.proofs.checkers.operation import Violation
from tests.proofs.model.ids import Order
from tests.proofs.model.operations import safety, trace
from tests.proofs.model.operations.cases import Case, Fate, Past, maker
from tests.proofs.model.operations.liveness import lone_runs
from tests.proofs.model.operations.outcomes import DENIED, MAY_TAKE_EFFECT, OVER
from tests.proofs.model.operations.pruning import Pruning
from tests.proofs.model.operations.reads import check_reads
from tests.proofs.model.operations.safety import History
from tests.proofs.model.operations.transitions import ALL, Act, Assumptions, Receive, Step
from tests.proofs.model.operations.voters import Progress, Voter
from tests.proofs.model.search import Path, Search, State
from tests.proofs.simulator.faults import Route
from tests.proofs.simulator.voter_lists import POLITY, ROLE


class Reductions(NamedTuple):
    """Which reductions are made; tests compare explorations with and without each."""

    symmetric: bool = True
    dead_votes: bool = True
    hopeless_operations: bool = True


EVERY = Reductions()

_MOST_PRUNED = 100_000


class OperationSpace(Pruning):
    """All states of one case with one order of its ballots, computed on demand.

    For a trace, the space keeps track of which voters an operation heard.
    """

    def __init__(
        self,
        case: Case,
        order: Order,
        *,
        assume: Assumptions = ALL,
        reductions: Reductions = EVERY,
        traced: bool = False,
    ) -> None:
        super().__init__(case, order, assume)
        self.symmetric = reductions.symmetric
        self._anonymous = reductions.symmetric and assume.reads and not traced
        self._drops_votes = reductions.dead_votes and assume.messages
        self._silences = reductions.hopeless_operations and assume == ALL
        self._received: dict[tuple[int, int, int, bool], tuple[int, ...]] = {}
        self._acted: dict[tuple[int, int, int, int], tuple[int, int, int, int]] = {}
        self._after_choice: dict[tuple[int, int], int] = {}
        self._checked_values: set[tuple[int, int]] = set()
        self._pruned: dict[tuple[int, ...], tuple[int, ...]] = {}
        """States without messages, before and after they were pruned; forgotten from time to time."""

    # The first state.

    def start(self) -> State:
        """The state after the past of the case."""
        many = len(self.case.all_ops)
        ops = self.ops((self.progress(Progress()),) * many)
        voter = self.voters(Voter(Register(), (self.answers(frozenset()),) * many, 0))
        state: State = (0, ops, self.histories(History()), *((voter,) * self.case.n))
        for op, past in enumerate(self.case.past):
            state = self._after_past(state, op, past)
        return self._canonical(state)

    def _after_past(self, state: State, op: int, past: Past) -> State:
        (action,) = self._begin(op, state[3 + past.reached[0][0]] if past.op.hints else -1)
        state = self._act(state, op, action)
        last = past.reached[-1]
        for phase in count():
            c = self.progress_of(state, op).proposer
            if c is None:
                return state
            assert c.phase is not OperationPhase.READ or not self.assume.reads, "a past begins with a ballot"
            for voter in past.reached[phase] if phase < len(past.reached) else last:
                state = self._receive(state, 3 + voter, self.messages(c.message), self.case.ways[0])[0]
            if past.fate is not Fate.ENDS and phase + 1 == len(past.reached):
                return self._die(state, op) if past.fate is Fate.DIES else state
            state = self._act(state, op, self._best_action(state, op))
        raise AssertionError("it never ends")

    def _die(self, state: State, op: int) -> State:
        numbers = list(self.ops.items[state[1]])
        numbers[op] = self.progress(OVER)
        voters = self._ask(list(state[3:]), op, numbers[op])
        return (state[0], self.ops(tuple(numbers)), state[2], *voters)

    def _best_action(self, state: State, op: int) -> int:
        """What an operation does that hears all answers, and that nobody disturbs."""

        def worth(action: int) -> tuple[bool, int, int]:
            it = self.actions.items[action]
            ends_well = it.outcome is not None and it.outcome.verdict is not Verdict.NO_QUORUM
            goes_on = it.proposer is not None and it.proposer.phase is not OperationPhase.READ
            return not (ends_well or goes_on), len(it.cause), -len(it.heard)

        choices = self._choices_of(op, self.ops.items[state[1]][op], state[3:])
        return min(self.choices.items[choices], key=worth)

    # Steps.

    def progress_of(self, state: State, op: int) -> Progress:
        return self.progress.items[self.ops.items[state[1]][op]]

    def registers(self, state: State) -> tuple[Register, ...]:
        return tuple(self.voters.items[v].register for v in state[3:])

    def steps(self, state: State) -> list[tuple[Step, State]]:
        found: list[tuple[Step, State]] = []
        voters = state[3:]
        step: Step | None = None
        try:
            for i, voter in enumerate(voters):
                if self.symmetric and i and voter == voters[i - 1]:
                    continue
                todo = state[0] & self._effects_on(voter)[1]
                while todo:
                    low = todo & -todo
                    todo ^= low
                    for route in self.case.ways:
                        step = Receive(voter, low.bit_length() - 1, route)
                        after = self._receive(state, 3 + i, step.message, route)
                        found += [(step, self._canonical(each)) for each in after]
            for op in range(len(self.case.all_ops)):
                for action in self._actions_of(state, op):
                    step = Act(op, action)
                    found.append((step, self._canonical(self._act(state, op, action))))
        except Violation as violation:
            violation.step = step
            raise
        return found

    def _canonical(self, state: State) -> State:
        """The one state for all that differ only in the order of voters, or in what is pruned."""
        before = (state[1], state[2], *(sorted(state[3:]) if self.symmetric else state[3:]))
        after = self._pruned.get(before)
        if after is None:
            if len(self._pruned) >= _MOST_PRUNED:
                self._pruned.clear()
            after = self._pruned[before] = self._prune(*before)
        effects, known = self._effects, len(self.messages.items)
        useful = 0
        for voter in after[2:]:
            effect = effects.get(voter)
            if effect is None or effect[0] != known:
                effect = self._effects_on(voter)
            useful |= effect[2]
        return (state[0] & useful, *after)

    def _prune(self, ops: int, history: int, *all_voters: int) -> tuple[int, ...]:
        """The state, without messages, once it is judged how operations may have ended."""
        without = self._without_chosen
        voters = [
            without.get((voter, history)) or self._forget_chosen(voter, history) for voter in all_voters
        ]
        if self._drops_votes:
            voters = self._without_dead_votes(voters)
        if self.symmetric:
            voters.sort()
        if self.assume.reads:
            ops, history, voters = self._evaluate_ends(ops, history, voters)
        if self._silences:
            ops, voters = self._silence_hopeless(ops, voters)
        return (ops, history, *(sorted(voters) if self.symmetric else voters))

    def _receive(self, state: State, at: int, message: int, route: Route) -> list[State]:
        """The states in which the voter at this position has received a message."""
        before = state[at]
        key = (before, message, state[1], route is Route.SERF)
        known = self._received.get(key)
        if known is None:
            known = self._received[key] = self._after_message(
                before, self.messages.items[message], route, state[1]
            )
        cast = self.voters.items[known[0]].votes & ~self.voters.items[before].votes
        if cast:
            state = self._count((*state[:at], known[0], *state[at + 1 :]), cast)
        return [(*state[:at], after, *state[at + 1 :]) for after in known]

    def _count(self, state: State, cast: int) -> State:
        """The state with the tenures that new votes have chosen."""
        while cast:
            low = cast & -cast
            cast ^= low
            vote = self._votes.items[low.bit_length() - 1]
            votes = sum([1 for v in state[3:] if self.voters.items[v].votes & low])
            if votes >= self._quorums[vote.ballot.kind]:
                state = (
                    state[0] | self._announcement(vote),
                    state[1],
                    self._choose(state[2], low),
                    *state[3:],
                )
                by = maker(self.case.all_ops, vote.tenure)
                if by is not None and self.progress_of(state, by).denied:
                    name = self.case.all_ops[by].name
                    raise Violation(f"S3: {name} ended without effect, and now {vote.tenure} is chosen")
        return state

    def _announcement(self, chosen: Chosen) -> int:
        """With `assume.reads`, what is chosen is announced at once; it is up to the voters to take it."""
        if not self.assume.reads:
            return 0
        return 1 << self.messages(m.Announce(POLITY, self.rules.voter_list.epoch, ROLE, *chosen))

    def _choose(self, history: int, vote: int) -> int:
        known = self._after_choice.get((history, vote))
        if known is None:
            now, chosen = self.histories.items[history], self._votes.items[vote.bit_length() - 1]
            if chosen not in now.chosen:
                now = safety.choose(now, chosen, self.case.all_ops)
            known = self._after_choice[history, vote] = self.histories(now)
        return known

    def _actions_of(self, state: State, op: int) -> tuple[int, ...]:
        """The actions of an operation that others can notice; or all of them, if reads take steps."""
        number = self.ops.items[state[1]][op]
        progress = self.progress.items[number]
        if progress.proposer is None:
            if progress.begun:
                return ()
            hints = [-1, *(sorted(set(state[3:])) if self.case.all_ops[op].hints else [])]
            first = set[int]().union(*[self._begin(op, hint) for hint in hints])
            if self.assume.reads:
                first |= self._begin_after_read(op, state[2])
                first = {a for a in first if self.actions.items[a].outcome is not None or self._is_noticed(a)}
            return tuple(sorted(first))
        if not self.assume.reads:
            return self.choices.items[self._choices_of(op, number, state[3:])]
        if progress.proposer.phase is OperationPhase.READ:
            return ()
        return self._noticed_of(self._choices_of(op, number, state[3:]))

    def _act(self, state: State, op: int, action: int) -> State:
        """The state after an operation's action."""
        key = (state[1], state[2], op, action)
        known = self._acted.get(key)
        if known is None:
            known = self._acted[key] = self._after_action(*key)
        ops, history, progress, sent = known
        if sent and (sent, state[0]) not in self._checked_values:
            safety.check_values(self._messages_in(sent), self._messages_in(state[0]))
            self._checked_values.add((sent, state[0]))
        return (state[0] | sent, ops, history, *self._ask(list(state[3:]), op, progress))

    def _messages_in(self, bits: int) -> list[m.Message]:
        return [self.messages.items[i] for i in range(bits.bit_length()) if bits >> i & 1]

    def _after_action(self, ops: int, history: int, op: int, number: int) -> tuple[int, int, int, int]:
        numbers = list(self.ops.items[ops])
        before = self.progress.items[numbers[op]]
        now = self.histories.items[history]
        start = before.start if before.begun else now.term
        action = self.actions.items[number]
        if action.proposer is not None and isinstance(action.sent, m.Stand) and not action.cause:
            # After a read.
            base = action.proposer.base
            if base not in now.chosen:
                name = self.case.all_ops[op].name
                raise Violation(f"S3: {name} takes for settled what is not chosen: {base}")
        if action.outcome is not None:
            now = self._end(now, ops, op, start, action.outcome)
            after = OVER if action.outcome.verdict in MAY_TAKE_EFFECT else DENIED
        else:
            assert action.proposer is not None
            after = self._active(op, action.proposer, start, now)
        sent = 0
        changes_nothing = (m.Read, m.Announce) if self.assume.reads else m.Read
        if action.sent is not None and not isinstance(action.sent, changes_nothing):
            sent = 1 << self.messages(action.sent)
        numbers[op] = self.progress(after)
        return self.ops(tuple(numbers)), self.histories(now), numbers[op], sent

    # What is checked beside the steps.

    def check(self, state: State) -> None:
        """Nothing is left to check: each step is judged when its state is computed."""

    def check_reached(self, search: Search) -> None:
        """L1 from every combination of ledgers, and what reads may find, if that is assumed."""
        checked: set[tuple[object, ...]] = set()
        for voters in search.voters(self.case.n):
            registers = tuple(sorted(self.voters.items[v].register for v in voters))
            if registers in checked:
                continue
            checked.add(registers)
            for problem in lone_runs(self.rules, registers, checked):
                search.lone_runs += 1
                if problem:
                    search.end_at(voters)
                    raise Violation(f"L1: {problem}")
        if self.assume.reads:
            shown = {voter.register._replace(promised=ZERO) for voter in self.voters.items}
            search.reads, problem = check_reads(self.rules, shown)
            if problem:
                search.end_at(())
                raise Violation(f"S3: {problem}")

    # The trace.

    def describe(self, path: Path) -> tuple[str, ...]:
        return trace.describe(self, path)

    def rename(self, text: str) -> str:
        return trace.rename(self, text)

    def order_after(self, state: State, step: Step, after: State) -> list[int]:
        """For each voter of the state behind a step, its position before the step."""
        if isinstance(step, Receive):
            ends = self._receive(state, 3 + state[3:].index(step.voter), step.message, step.route)
        else:
            ends = [self._act(state, step.op, step.action)]
        end = next(end for end in ends if self._canonical(end) == after)
        if not self.symmetric:
            return list(range(self.case.n))
        registers: list[Register | None] = [self.voters.items[v].register for v in end[3:]]
        order = []
        for voter in after[3:]:
            order.append(registers.index(self.voters.items[voter].register))
            registers[order[-1]] = None
        return order

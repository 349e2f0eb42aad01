"""The states of a reconfiguration and the actions between them, as tuples of small numbers.

A state is `(sent, proposers, chosen, voter, voter, ...)`:

    sent       a set of bits: every message sent so far that may still change a voter or be answered
    proposers  number of the `Progress` of all proposers
    chosen     number of the set of votes that are chosen
    voter      number of a `Voter`; old ones first, then those that stay, then new ones

Voters of one of these three kinds are interchangeable: states that differ only by their order are one state.
A proposer that reads no ledger before it begins does so as soon as it may: no voter has to take what it
sends.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.operation import OperationPhase, Proposer
from polity_cli.core.consensus.voter_list import VoterList
from tests.proofs.checkers.operation import Violation
from tests.proofs.model.ids import Order
from tests.proofs.model.interning import Interner
from tests.proofs.model.reconfiguration import past, trace
from tests.proofs.model.reconfiguration.answers import Answers, Key, ReservationTaken
from tests.proofs.model.reconfiguration.cases import Case, Coordinator, Op
from tests.proofs.model.reconfiguration.proposers import Action, Progress, Proposers
from tests.proofs.model.reconfiguration.safety import SafetyChecker
from tests.proofs.model.reconfiguration.voters import Entry, Message, Vote, Voters
from tests.proofs.model.reconfiguration.votes import Votes
from tests.proofs.model.search import Path, Search, State
from tests.proofs.simulator.voter_lists import ROLE


class Act(NamedTuple):
    """A proposer takes an action, on these answers."""

    proposer: int
    action: Action
    heard: ReservationTaken = ()
    hint: tuple[int, int] | None = None
    """The position of the voter whose ledger it reads, and what that voter is then."""


_STOP = Action(Progress(over=True))
"""The action of a proposer that can hear nothing useful any more."""


class ReconfigurationSpace:
    """All states of one case with one order of its ballots, computed on demand."""

    voters_of = Voters
    answers_of = Answers
    prunes = True
    """Whether votes and proposers are dropped that can decide nothing any more."""

    def __init__(self, case: Case, order: Order) -> None:
        self.case = case
        self.proposers = Proposers(case, order)
        self.voters = self.voters_of(self.proposers.records, crowded=case.crowded)
        self.progress: Interner[Progress] = Interner()
        self.all_progress: Interner[tuple[int, ...]] = Interner()
        sizes = [len(kind) for kind in self.proposers.numbers]
        self.kinds = [kind for kind, size in enumerate(sizes) for _ in range(size)]
        if "H" in case.ledgers:  # the coordinator remembers which old voters have listed
            sizes = [*[1] * len(case.old), sizes[2]]
        self.groups = [group for group, size in enumerate(sizes) for _ in range(size)]
        """Voters of one group are interchangeable; `spans` has the positions of each group."""
        self.spans = [(sum(sizes[:k]), sum(sizes[: k + 1])) for k in range(len(sizes))]
        self.votes = Votes(self.voters, self.kinds, case.first_epoch, forgets=self.prunes)
        self._answers = self.answers_of(self)
        self._checker = SafetyChecker(self)
        self._effects: dict[tuple[int, int], tuple[Action, int, int]] = {}
        self._entering: dict[tuple[int, int, Key, int], tuple[Action | None]] = {}
        self._entries: dict[int, VoterList] = {}
        self._useful: dict[tuple[int, int, int], int] = {}
        self._asked: dict[int, int] = {}
        self._questions: dict[int, tuple[int, ...]] = {}
        self._by_each_way: dict[int, list[int]] = {}
        self._all_begun: set[tuple[int, int]] = set()
        """Numbers of known records and of progress, with which no proposer is still to begin."""

    def start(self) -> State:
        many = len(self.case.proposers)
        voters, chosen = [], 0
        numbers = [number for kind in self.proposers.numbers for number in kind]
        for kind, number in zip(self.kinds, numbers, strict=True):
            role = voter_list = Register()
            if self.case.ledgers:
                joint = self.proposers.records[1]
                voter_list, role = past.by_letter(self.case.ledgers[number], joint, is_new=kind == 2)
            elif self.case.has_past:
                if not self.case.unknown:
                    role = past.register_of(number, is_gone=self.case.forgotten, is_new=kind == 2)
                voter_list = past.accepted(self.proposers.records[1]) if kind < 2 else past.PROMISED
            first = None if kind == 2 else self.proposers.first
            voters.append(self.voters.begin(first, many, voter_list, role))
        is_gone = self.case.forgotten or self.case.ledgers
        for vote in past.CHOSEN[: 3 if is_gone else self.case.other_forgotten and not self.case.unknown]:
            chosen |= 1 << self.voters.votes(Vote(1, ROLE, *vote))
        sent = 1 << self.message(Entry(self.proposers.first))
        if not any(c.target for c in self.case.coordinators):
            sent |= 1 << self.message(Entry(self.proposers.records[1]))
        progress = self.all_progress((self.progress(Progress()),) * many)
        return self._canonical((sent, progress, self.votes.chosen(chosen), *voters))

    def steps(self, state: State) -> Iterator[tuple[Act, State]]:
        for act, after in self.acts(state):
            try:
                self._checker.check_outcome(act, after)
            except Violation as violation:
                violation.step = act
                raise
            yield act, after

    def check(self, state: State) -> None:
        self._checker.check(state)

    def check_reached(self, search: Search) -> None:
        search.reads = self._checker.reads

    def describe(self, path: Path) -> tuple[str, ...]:
        return trace.describe(self, path)

    def rename(self, text: str) -> str:
        return trace.rename(self, text)

    # What a state says.

    def progress_of(self, state: State) -> list[Progress]:
        return [self.progress.items[number] for number in self.all_progress.items[state[1]]]

    def known(self, sent: int) -> dict[int, VoterList]:
        """The records that are known to be chosen, by epoch."""
        return {record.epoch: record for i, record in self._entries.items() if sent >> i & 1}

    def asked(self, all_progress: int) -> int:
        """The messages to which a proposer waits for answers."""
        known = self._asked.get(all_progress)
        if known is None:
            bits = {bit for it in self.all_progress.items[all_progress] for bit in self.questions(it)}
            known = self._asked[all_progress] = sum(1 << bit for bit in bits)
        return known

    def questions(self, progress: int) -> tuple[int, ...]:
        """The messages to which one proposer waits for answers."""
        known = self._questions.get(progress)
        if known is None:
            known = self._questions[progress] = tuple(
                map(self.message, self.progress.items[progress].questions)
            )
        return known

    def message(self, message: Message) -> int:
        number = self.voters.messages(message)
        if isinstance(message, Entry):
            self._entries[number] = message.record
        return number

    # Actions.

    def acts(self, state: State) -> Iterator[tuple[Act, State]]:
        """Every action that a proposer can take, and the state behind it."""
        known = self.known(state[0])
        found: list[Iterator[tuple[Act, State]]] = []
        for proposer, progress in enumerate(self.progress_of(state)):
            spec = self.case.proposers[proposer]
            if progress.over:
                continue
            if progress.machine is None:
                if isinstance(spec, Op) and spec.stands and spec.epochs[0] in known:
                    found.append(self._stand(state, proposer, known[spec.epochs[0]]))
                continue
            epochs = spec.epochs if isinstance(spec, Op) else ()
            later = [epoch for epoch in epochs if epoch > progress.machine.voter_list.epoch]
            hears = self._hear(state, proposer)
            first = next(hears, None)
            if first is None and not later and self.prunes:
                act = Act(proposer, _STOP)
                yield act, self._after(state, act)
                return  # whatever others do now, they can do after this
            if first is not None:
                found += [iter((first,)), hears]
            if later and later[0] in known:
                assert isinstance(progress.machine, Proposer)
                found.append(self._enter_epoch(state, proposer, progress.machine, known[later[0]]))
        for acts in found:
            yield from acts

    def _stand(self, state: State, proposer: int, record: VoterList) -> Iterator[tuple[Act, State]]:
        """Begin with a stand, on the vacancy that some voter's ledger shows."""
        tried = set()
        asked = self.asked(state[1])
        for position, voter in enumerate(state[3:]):
            for after, ways in self.voters.reachable(voter, state[0], asked).items():
                it = self.voters.voters.items[after]
                mark = (self.groups[position], voter, it.role)
                if it.epoch != record.epoch or mark in tried:
                    continue
                if any(self._register_in(before, record.epoch) == it.role for before, _ in ways):
                    continue
                tried.add(mark)
                action = self.proposers.begin(proposer, record, it.role)
                if action is not None:
                    act = Act(proposer, action, hint=(position, after))
                    yield act, self._after(state, act)

    def _register_in(self, voter: int, epoch: int) -> object:
        it = self.voters.voters.items[voter]
        return it.role if it.epoch == epoch else None

    def _hear(self, state: State, proposer: int) -> Iterator[tuple[Act, State]]:
        number = self.all_progress.items[state[1]][proposer]
        if number not in self._by_each_way:
            adjusted = self.proposers.by_each_way(self.progress.items[number])
            self._by_each_way[number] = [self.progress(it) for it in adjusted]
        for each in self._by_each_way[number]:
            for heard, action in self._answers.acting(state, proposer, each):
                act = Act(proposer, action, heard)
                yield act, self._after(state, act)

    def _enter_epoch(
        self, state: State, proposer: int, c: Proposer, record: VoterList
    ) -> Iterator[tuple[Act, State]]:
        """Go on in a newer epoch. A candidate may have heard before that its stand is void."""
        action = self.proposers.enter_epoch(proposer, c, record)
        if action is not None:
            act = Act(proposer, action)
            yield act, self._after(state, act)
        if c.phase is not OperationPhase.STAND:
            return
        number = self.all_progress.items[state[1]][proposer]
        for heard, key in self._answers.all(state, proposer, number):
            void = self._enter_void(proposer, number, key, record)
            if void is None:
                continue
            fewer = [key[:i] + key[i + 1 :] for i in range(len(key))]
            if not any(self._enter_void(proposer, number, less, record) for less in fewer):
                act = Act(proposer, void, heard)
                yield act, self._after(state, act)

    def _enter_void(self, proposer: int, number: int, key: Key, record: VoterList) -> Action | None:
        """How a candidate goes on that knows by these answers that its stand is void."""
        known = self._entering.get((proposer, number, key, record.epoch))
        if known is None:
            c = self.progress.items[number].machine
            assert isinstance(c, Proposer)
            heard = self.proposers.listen(proposer, c, self._answers.heard(key))
            action = None
            if isinstance(heard, Proposer):
                action = self.proposers.enter_epoch(proposer, heard, record)
                if action == self.proposers.enter_epoch(proposer, c, record):
                    action = None
            known = self._entering[proposer, number, key, record.epoch] = (action,)
        return known[0]

    # The state behind an action.

    def _after(self, state: State, act: Act) -> State:
        return self._canonical(self._plainly_after(state, act))

    def _plainly_after(self, state: State, act: Act) -> State:
        """The state behind an action, with its voters in the same order."""
        voters = list(state[3:])
        for position, after, _ in act.heard:
            voters[position] = after
        if act.hint is not None:
            voters[act.hint[0]] = act.hint[1]
        return self._with(state, voters, act.proposer, act.action)

    def _with(self, state: State, voters: Iterable[int], proposer: int, action: Action) -> State:
        effect = self._effects.get((proposer, id(action)))
        if effect is None:
            sent = [self.message(it) for it in (*action.news, *action.progress.questions)]
            # The action itself is kept so that its id stays its own.
            effect = action, self.progress(action.progress), sum(1 << bit for bit in sent)
            self._effects[proposer, id(action)] = effect
        _, progress, said_bits = effect
        numbers = list(self.all_progress.items[state[1]])
        numbers[proposer] = progress
        cleared = self.voters.cleared
        return (
            state[0] | said_bits,
            self.all_progress(tuple(numbers)),
            state[2],
            *(cleared(voter, proposer) for voter in voters),
        )

    def _canonical(self, state: State) -> State:
        """The one state for all that differ only in the order of voters, or in what is pruned."""
        sent, all_progress, chosen, *voters = self._counted(state)
        for first, end in self.spans:
            if end - first > 1:
                voters[first:end] = sorted(voters[first:end])
        asked = self.asked(all_progress)
        useful = asked
        for voter in set(voters):
            useful |= self._useful_to(voter, sent, asked)
        for entry in self._entries:
            useful |= 1 << entry
        return (sent & useful, all_progress, chosen, *voters)

    def all_entered(self, state: State) -> Iterator[State]:
        """The state once all voters have entered a record, for each one that is known to be chosen."""
        for bit in self._entries:
            if state[0] >> bit & 1:
                yield self._counted(
                    (*state[:3], *(self.voters.take(voter, bit, False) for voter in state[3:]))
                )

    def _counted(self, state: State) -> State:
        state = self._begun(state)
        chosen, voters = self.votes.count(state[2], state[3:], state[0], self.asked(state[1]))
        return (state[0], state[1], chosen, *voters)

    def _useful_to(self, voter: int, sent: int, asked: int) -> int:
        """The messages that may still change a voter."""
        key = (voter, sent, asked)
        known = self._useful.get(key)
        if known is None:
            known = 0
            for ways in self.voters.reachable(voter, sent, asked).values():
                for _, bit in ways:
                    known |= 1 << bit
            self._useful[key] = known
        return known

    def _begun(self, state: State) -> State:
        """The state once all proposers have begun that read no ledger, and may."""
        known = self.known(state[0])
        key = (len(known), state[1])
        if key in self._all_begun:
            return state
        for proposer, progress in enumerate(self.progress_of(state)):
            spec = self.case.proposers[proposer]
            if progress.machine is not None or progress.over or spec.epochs[0] not in known:
                continue
            if isinstance(spec, Coordinator) or not spec.stands:
                action = self.proposers.begin(proposer, known[spec.epochs[0]], None)
                assert action is not None
                return self._begun(self._with(state, state[3:], proposer, action))
        self._all_begun.add(key)
        return state

    def order_after(self, state: State, act: Act) -> list[int]:
        """For each voter of the state behind an action, its position before."""
        voters = self._counted(self._plainly_after(state, act))[3:]
        order = list(range(len(voters)))
        for first, end in self.spans:
            order[first:end] = sorted(order[first:end], key=voters.__getitem__)
        return order

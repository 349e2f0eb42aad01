"""Operations and coordinators: what each does next, computed by the shipped functions from the answers it
hears.

A proposer's state is that of its state machine while it waits for answers, without counters and times, which
decide nothing. Of the answers that it hears, all up to the one that makes it act are needed.

In some phases of a coordinator nothing is decided here (see `__init__.py`). There it gets at once the answers
that all voters would give that have stored the record, have entered it, or have promised its ballot.
"""

from collections.abc import Iterator
from itertools import count
from types import ModuleType
from typing import NamedTuple

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import proposer as proposer_rules
from polity_cli.core.consensus import reconfiguration
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.operation import OperationPhase, Order, Outcome, Proposer, RetryTiming, Verdict
from polity_cli.core.consensus.reconfiguration_state import PhaseRequest, Proposal, Reconfiguration
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as ChangePhase
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.wire import voter_list_codec
from tests.proofs.model import ways
from tests.proofs.model.ids import Order as BallotOrder
from tests.proofs.model.ids import Randomness, claim_of
from tests.proofs.model.operations.transitions import without_counts
from tests.proofs.model.reconfiguration import past
from tests.proofs.model.reconfiguration.cases import Case, Coordinator
from tests.proofs.model.reconfiguration.voters import FIRST_ID, Asked, Entry, Message
from tests.proofs.simulator.faults import Route
from tests.proofs.simulator.raising import reconfiguration as raising
from tests.proofs.simulator.voter_lists import POLITY, ROLE, first_voter_list, majority_of, voter_id

Change = Reconfiguration | raising.Reconfiguration
Machine = Proposer | Change
_LISTED = ((b"", m.BallotList(b"", b"", b"", 0, (), False)),)
"""All that a coordinator needs to remember of lists of roles: that there were some."""
Received = tuple[tuple[int, m.Reply], ...]
"""Answers, each with the position of its voter."""


class Progress(NamedTuple):
    """A proposer that has not begun, waits for answers to its `questions`, or is `over`.

    `denied` says that it ended with a verdict by which its claim must never be chosen.
    """

    machine: Machine | None = None
    questions: tuple[Asked, ...] = ()
    over: bool = False
    denied: bool = False


class Action(NamedTuple):
    """What a proposer does: its progress then, what it sends beside its question, and how it ended."""

    progress: Progress
    news: tuple[Message, ...] = ()
    outcome: Outcome | None = None


class Proposers:
    """The proposers of a case; `voters` are the ids of all voters, in the order of their positions."""

    def __init__(self, case: Case, order: BallotOrder) -> None:
        self.case = case
        step = past.ABOVE if case.unknown else past.BETWEEN if case.has_past else 1
        if case.ledgers:
            step = past.BELOW_HORIZON
        self._ranks = {attempt: step * rank for rank, attempt in enumerate(order, start=1)}
        self._after_hearing: dict[tuple[int, int, m.Reply], tuple[Machine, Machine]] = {}
        both = [v for v in case.old if v in case.new]
        self.numbers = (
            [v for v in case.old if v not in case.new],
            both,
            [v for v in case.new if v not in case.old],
        )
        self.voters = [voter_id(v) for kind in self.numbers for v in kind]
        self.first = first_voter_list(majority_of(*case.old))._replace(epoch=case.first_epoch)
        joint = self.first.joint_with(majority_of(*case.new).voter_set)
        self.records = [self.first, joint, joint.completed()]
        for each in case.coordinators:
            if each.target:
                other = self.first.joint_with(majority_of(*each.target).voter_set)
                self.records += [other, other.completed()]

    # What begins without an answer.

    def begin(self, proposer: int, record: VoterList, hint: Register | None) -> Action | None:
        """The first action of a proposer. With `hint` as its local ledger, an operation must stand."""
        spec = self.case.proposers[proposer]
        rng = self._randomness(proposer, record.epoch, 0)
        if isinstance(spec, Coordinator):
            wanted = self.case.new if spec.ahead else spec.target
            target = majority_of(*wanted).voter_set if wanted else None
            step = (raising if spec.raises else reconfiguration).start(
                record,
                target,
                node="n0",
                alive=None,
                now_s=0.0,
                rng=rng,
                codec=voter_list_codec,
                message_bytes=ways.MESSAGE_BYTES[self.case.ways[0]],
            )
            return self._after_change(proposer, step.state)
        order = Order(spec.purpose, ROLE, f"n{spec.home}", claim_of(proposer))
        if hint is None:
            read = proposer_rules.start(order, record, local=None, alive=(), now_s=0.0, rng=rng)
            return self._prepare(proposer, read.state, rng)
        begun = proposer_rules.start(order, record, local=hint, alive=None, now_s=0.0, rng=rng)
        return self._after(proposer, begun.state) if begun.state.phase is OperationPhase.STAND else None

    def enter_epoch(self, proposer: int, c: Proposer, record: VoterList) -> Action | None:
        """What an operation does once it learns of a newer voter list."""
        rng = self._randomness(proposer, record.epoch, 0)
        entered = proposer_rules.enter_epoch(c, record, 0.0, rng).state
        if entered.phase is not OperationPhase.READ:
            return Action(self._asking(_reduced(entered)))
        return self._prepare(proposer, entered, rng)

    def _prepare(self, proposer: int, c: Proposer, rng: Randomness) -> Action | None:
        """What follows a read that settles nothing, or a vacancy."""
        c = c._replace(alive=frozenset(e.voter for e in c.voter_list.voters))
        return self._after(proposer, proposer_rules._prepare(c, 0.0, rng).state)

    # What follows from answers.

    def by_each_way(self, progress: Progress) -> list[Progress]:
        """The proposer as its runner leaves it before a step, for each way by which it may reach voters."""
        assert progress.machine is not None
        return [progress._replace(machine=_adjusted(progress.machine, route)) for route in self.case.ways]

    def on_reply(self, proposer: int, machine: Machine, heard: Received) -> Action | None:
        """What a proposer does on these answers, if the last one makes it act and none before that did."""
        for last in range(len(heard)):
            before = self.listen(proposer, machine, heard[:last] + heard[last + 1 :])
            if before is not None:
                after = self._hear_one(proposer, before, *heard[last])
                if _phases(after) != _phases(machine):
                    if isinstance(after, Change):
                        return self._after_change(proposer, after)
                    return self._after(proposer, after)
        return None

    def wait(self, proposer: int, c: Machine, heard: Received) -> Action | None:
        """What a proposer does that heard these answers, and waited for more in vain."""
        if isinstance(c, Change):
            return self._wake(proposer, c, heard)
        if c.phase is not OperationPhase.STAND:
            return None
        before = self.listen(proposer, c, heard)
        if not isinstance(before, Proposer):
            return None
        rng = self._randomness(proposer, c.voter_list.epoch, 8)
        waited = proposer_rules.wake(before._replace(asks=99), 0.0, rng).state
        return None if waited.phase is OperationPhase.YIELD else self._after(proposer, waited)

    def _wake(self, proposer: int, c: Change, heard: Received) -> Action | None:
        """What a coordinator does after one wait, or else after many if the case has that."""
        before = self.listen(proposer, c, heard)
        if not isinstance(before, Change) or c.phase not in (ChangePhase.LIST, ChangePhase.CARRY):
            return None
        for asks in (1, 99) if self.case.long_waits else (1,):
            rng = self._randomness(proposer, c.voter_list.epoch, 12 + _stage(c), _turn(c))
            woken = _rules(c).wake(_after_asks(before, asks), 0.0, rng, None, voter_list_codec).state
            if _phases(woken) != _phases(c):
                return self._after_change(proposer, woken)
        return None

    def listen(self, proposer: int, machine: Machine, heard: Received) -> Machine | None:
        """The proposer after these answers, if it still waits for more of them."""
        now = machine
        for position, reply in heard:
            now = self._hear_one(proposer, now, position, reply)
            if _phases(now) != _phases(machine):
                return None
        return now

    def _hear_one(self, proposer: int, machine: Machine, position: int, reply: m.Reply) -> Machine:
        key = (id(machine), position, reply)
        known = self._after_hearing.get(key)
        if known is None:
            # The machine itself is kept so that its id stays its own.
            known = self._after_hearing[key] = self._take(proposer, machine, position, reply), machine
        return known[0]

    def _take(self, proposer: int, machine: Machine, position: int, reply: m.Reply) -> Machine:
        reply = reply._replace(voter=self.voters[position])
        rng = self._randomness(proposer, machine.voter_list.epoch, 1 + _stage(machine), _turn(machine))
        if isinstance(machine, Proposer):
            assert isinstance(reply, m.State)
            return proposer_rules.on_state(machine, reply, 0.0, rng).state
        node = machine.voter_list.node_of(reply.voter)
        return _rules(machine).on_reply(machine, node or "", reply, 0.0, rng, voter_list_codec).state

    # What the shipped code's new state comes to.

    def _randomness(self, proposer: int, epoch: int, stage: int, turn: int = 0) -> Randomness:
        """Ids that differ by proposer, epoch, turn and stage."""
        head = (FIRST_ID + proposer, 16 * epoch, turn, stage)
        return Randomness(
            (bytes((*head, number)) + bytes(3) for number in count(1)), self._ranks.get((proposer, epoch), 99)
        )

    def _fits(self, proposer: int, ballot: Ballot, epoch: int) -> bool:
        """True if the ballot has its place in the case's order, or is above all others."""
        return ballot.round == self._ranks[proposer, epoch] or ballot.round > past.JOINT.round

    def _after(self, proposer: int, c: Proposer) -> Action | None:
        if c.phase is OperationPhase.YIELD:
            return None
        if c.outcome is not None:
            news: tuple[Message, ...] = ()
            if c.outcome.chosen is not None and self.case.news:
                news = (m.Announce(POLITY, c.voter_list.epoch, ROLE, *c.outcome.chosen),)
            may_take_effect = c.outcome.verdict in (Verdict.WON, Verdict.RECALLED, Verdict.UNKNOWN)
            return Action(Progress(over=True, denied=not may_take_effect), news, without_counts(c.outcome))
        return (
            Action(self._asking(_reduced(c))) if self._fits(proposer, c.ballot, c.voter_list.epoch) else None
        )

    def _asking(self, machine: Machine) -> Progress:
        """A proposer with its questions: as it words them for each way, by each way that can carry them."""
        questions = [it for route in self.case.ways for it in _messages(_adjusted(machine, route))]
        asked = [Asked(it, route) for it in questions for route in self.case.ways if ways.carries(route, it)]
        return Progress(_adjusted(machine, self.case.ways[0]), tuple(dict.fromkeys(asked)))

    def _after_change(self, proposer: int, c: Change) -> Action | None:
        news: list[Message] = []
        spec = self.case.proposers[proposer]
        assert isinstance(spec, Coordinator)
        while not _is_waiting(c, decides=bool(spec.target) or "H" in self.case.ledgers):
            if c.phase is ChangePhase.ENTER:
                news.append(Entry(c.successor))
                if spec.target:
                    # Another coordinator, of the joint epoch, goes on from here.
                    return Action(Progress(over=True), tuple(news))
            before = c
            for reply in self._agreements(c):
                rng = self._randomness(proposer, c.voter_list.epoch, 4 + _stage(c))
                record = _proposal(c).record
                node = c.voter_list.node_of(reply.voter) or (record and record.node_of(reply.voter)) or ""
                c = _rules(c).on_reply(c, node, reply, 0.0, rng, voter_list_codec).state
                if c.phase is not before.phase:
                    break
            else:
                return None
        if c.phase is ChangePhase.YIELD:
            return None
        if c.phase is ChangePhase.DONE:
            return Action(Progress(over=True), tuple(news))
        if c.phase is ChangePhase.CARRY:
            if not self._fits(proposer, c.carries[0].ballot, c.voter_list.epoch):
                return None
        elif (
            spec.target
            and c.phase is ChangePhase.PREPARE
            and c.proposal.ballot.round != self._ranks[proposer, 1]
        ):
            return None
        return Action(self._asking(_reduced_change(c)), tuple(news))

    def _agreements(self, c: Change) -> Iterator[m.Reply]:
        """The answers of all voters in a phase in which nothing is decided here."""
        epoch, digest, proposal = c.voter_list.epoch, b"", _proposal(c)
        if c.phase is ChangePhase.ENTER:
            epoch, digest = c.successor.epoch, proposal.digest
        for voter in self.voters:
            head = (c.attempt, voter, POLITY, epoch)
            match c.phase:
                case ChangePhase.OFFER | ChangePhase.ENTER:
                    yield m.Holding(*head, digest, True)
                case ChangePhase.PREPARE:
                    yield m.State(*head, proposal.ballot, ZERO, VACANT, ZERO, VACANT)
                case ChangePhase.ACCEPT:
                    yield m.State(*head, proposal.ballot, proposal.ballot, VACANT, ZERO, VACANT)
                case ChangePhase.LEARN:
                    assert proposal.record_fetch is not None
                    yield self._page(proposal.record_fetch.message, head)

    def _page(self, fetch: m.Fetch, head: tuple[bytes, bytes, bytes, int]) -> m.Page:
        for record in self.records:
            data = voter_list_codec.encode_record(record)
            if voter_list_codec.digest(data) == fetch.digest:
                pages = voter_list_codec.pages(data)
                return m.Page(
                    fetch.attempt, *head[1:], fetch.digest, fetch.page, len(pages), pages[fetch.page]
                )
        raise AssertionError("a record that no coordinator wants")


def _rules(c: Change) -> ModuleType:
    return reconfiguration if isinstance(c, Reconfiguration) else raising


def _proposal(c: Change) -> Proposal | raising.Reconfiguration:
    """The state of the old coordinator has no parts, but the same names for their fields."""
    return c.proposal if isinstance(c, Reconfiguration) else c


def _after_asks(c: Change, asks: int) -> Change:
    carries = tuple(it._replace(asks=asks) for it in c.carries)
    if isinstance(c, Reconfiguration):
        return c.with_asking(asks=asks).with_roles(carries=carries)
    return c._replace(asks=asks, carries=carries)


def _phases(machine: Machine) -> object:
    """This changes when the proposer sends something new."""
    if isinstance(machine, Proposer):
        return machine.phase
    return machine.phase, machine.attempt, [(carry.attempt, bool(carry.tenures)) for carry in machine.carries]


def _messages(machine: Machine) -> tuple[m.Query, ...]:
    if isinstance(machine, Proposer):
        return (machine.message,)
    return _rules(machine).messages(machine, voter_list_codec)


def _adjusted(machine: Machine, route: Route) -> Machine:
    """What `Broadcaster` tells a proposer before each step, if it reaches the voters this way."""
    machine = machine._replace(pace=ways.paced(RetryTiming(), route))
    if isinstance(machine, Change) and machine.message_bytes:
        return machine._replace(message_bytes=ways.MESSAGE_BYTES[route])
    return machine


def _turn(machine: Machine) -> int:
    """A number that grows when a coordinator goes through its stages again, for more pages or more roles."""
    if isinstance(machine, Proposer):
        return 0
    roles = machine.roles if isinstance(machine, Reconfiguration) else machine
    return 128 * (not machine.message_bytes) + 8 * len(roles.carried) + bool(roles.after)


def _stage(machine: Machine) -> int:
    """A number for each stage of a proposer in one epoch."""
    if isinstance(machine, Proposer):
        return machine.phase is OperationPhase.ACCEPT
    if machine.phase is ChangePhase.CARRY:
        return 1 + bool(machine.carries[0].tenures)
    phases = (ChangePhase.PREPARE, ChangePhase.LEARN, ChangePhase.OFFER, ChangePhase.ACCEPT)
    if machine.phase in phases:
        return 3 + phases.index(machine.phase)
    return 0 if machine.phase is ChangePhase.LIST else 7


def _is_waiting(c: Change, *, decides: bool) -> bool:
    """True if the next answers decide something here, or nothing follows.

    The next record is decided here only if the coordinator `decides`: it begins a change of its own, or
    may have to hand a horizon on.
    """
    if c.phase in (ChangePhase.LIST, ChangePhase.CARRY, ChangePhase.DONE, ChangePhase.YIELD):
        return True
    if c.phase is ChangePhase.ACCEPT and isinstance(c, raising.Reconfiguration) and c.horizon != ZERO:
        return True  # this changes the registers of roles
    return c.phase in (ChangePhase.PREPARE, ChangePhase.ACCEPT) and decides


def _reduced(c: Proposer) -> Proposer:
    """The state of an operation without what decides nothing."""
    everyone = frozenset(e.voter for e in c.voter_list.voters)
    c = c._replace(
        states=(), asks=1, round_trips=0, wake_at_s=0.0, unsettled=0, highest_round=0, alive=everyone
    )
    return c if c.phase is OperationPhase.STAND else c._replace(base=Chosen(ZERO, VACANT))


def _reduced_change(c: Change) -> Change:
    carries = tuple(
        carry._replace(agreed=(), outbid=frozenset(), highest_round=0, asks=0, wake_at_s=0.0)
        for carry in c.carries
    )
    c = c._replace(highest_round=c.highest_round if c.voter_list.is_joint else 0)
    if isinstance(c, Reconfiguration):
        lists = _LISTED if c.roles.lists or c.roles.waiting or carries else ()
        return (
            c._replace(asking=PhaseRequest(c.attempt))
            .with_proposal(states=())
            .with_roles(lists=lists, carries=carries)
        )
    lists = _LISTED if c.lists or c.roles or carries else ()
    c = c._replace(states=(), done_by=frozenset(), has_offered=False, lists=lists, carries=carries)
    return c._replace(asks=0, round_trips=0, wake_at_s=0.0)

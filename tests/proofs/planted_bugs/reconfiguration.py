"""Bugs in changes of the voter list."""

from collections.abc import Callable, Collection
from typing import Any

import pytest

from polity_cli.core.consensus import (
    acceptor,
    carry_over,
    inventory,
    next_record,
    proposer,
    reconfiguration,
    reconfiguration_steps,
    tally,
)
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.machine import Codec, Randomness, Step
from polity_cli.core.consensus.reconfiguration_state import Reconfiguration
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.recovery import recover
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from polity_cli.core.consensus.voter_list import VoterList, VoterSet
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger
from tests.proofs.model.reconfiguration.cases import (
    BEGUN,
    JOINT,
    LATE_ACCEPT,
    ONE_ACCEPTS,
    STAND_IN_JOINT_EPOCH,
    STANDS,
    THREE_RIVALS,
    UNLISTED_VOTES,
)
from tests.proofs.planted_bugs.checks import Directed, ModelCheck, RandomSchedules
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import reconfiguration_scenarios
from tests.proofs.simulator import memory_ledger
from tests.proofs.simulator.memory_ledger import MemoryLedger, MemoryTransaction

Patch = pytest.MonkeyPatch


@bug(
    ModelCheck(UNLISTED_VOTES, "S1"),
    Directed(reconfiguration_scenarios.those_that_list_nothing_are_a_fast_quorum_later),
)
def fast_votes_are_not_taken_back(patch: Patch) -> None:
    """They go with their voters into the next epochs, where they may be a quorum."""
    patch.setattr(memory_ledger, "on_entering", lambda me, epoch, register: register)


@bug(ModelCheck(BEGUN, "S5"), RandomSchedules("3-5", 200))
def a_record_is_entered_when_it_is_accepted(patch: Patch) -> None:
    """A voter enters a record that need not be chosen."""

    def save(self: MemoryTransaction, register: m.Register, reason: str = "") -> None:
        is_new = self._role == VOTER_LIST and register.accepted > self.register.accepted
        self.register = register
        if is_new and register.tenure.holder is not None and register.tenure.term > self.me.epoch:
            digest = bytes.fromhex(register.tenure.holder)
            self.enter(self.me._replace(epoch=register.tenure.term, digest=digest))

    patch.setattr(MemoryTransaction, "save", save)


@bug(
    ModelCheck(THREE_RIVALS, "S5"),
    Directed(reconfiguration_scenarios.a_coordinator_meets_two_accepted_records),
)
def the_first_accepted_record_is_taken_and_not_the_highest(patch: Patch) -> None:
    shipped = next_record._recover

    def recover(c: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Step[Reconfiguration]:
        _, *others = [voter for voter, state in c.proposal.states if c.has_successor(state)] or [b""]
        states = tuple((voter, state) for voter, state in c.proposal.states if voter not in others)
        return shipped(c.with_proposal(states=states), now_s, rng, codec)

    patch.setattr(next_record, "_recover", recover)


@bug(ModelCheck(STANDS["3-others"], "S3"), RandomSchedules("3-others", 200))
def an_older_epoch_is_not_refused(patch: Patch) -> None:
    shipped = acceptor.receive

    def receive(
        me: acceptor.VoterIdentity,
        register: m.Register,
        message: m.RoleQuery | m.Announce,
        *rest: Any,
        **options: Any,
    ) -> acceptor.Reaction:
        if me.polity == message.polity and message.role != VOTER_LIST:
            me = me._replace(epoch=min(me.epoch, message.epoch))
        return shipped(me, register, message, *rest, **options)

    patch.setattr(acceptor, "receive", receive)


def _list_in_any_epoch(patch: Patch) -> None:
    shipped = handler._list

    def listed(ledger: Ledger, query: m.ListRegisters | m.ListBallots, reply_bytes: int) -> m.Reply:
        me = ledger.me()
        answer = shipped(ledger, query._replace(polity=me.polity, epoch=me.epoch), reply_bytes)
        return answer._replace(polity=query.polity, epoch=query.epoch)

    patch.setattr(handler, "_list", listed)


@bug(
    ModelCheck(STANDS["1-3"], "S1"),
    Directed(reconfiguration_scenarios.an_election_between_the_lists_and_the_joint_epoch),
)
def roles_are_listed_before_the_joint_epoch_is_entered(patch: Patch) -> None:
    """The old epoch may still decide something after that, which is then forgotten."""
    _list_in_any_epoch(patch)
    shipped = reconfiguration_steps.enter

    def enter(c: Reconfiguration, phase: Phase, now_s: float, codec: Codec) -> Step[Reconfiguration]:
        if phase is Phase.ENTER and c.successor.is_joint:
            return reconfiguration._list(
                c._replace(voter_list=c.successor).with_proposal(record=None), now_s, _Ids(c.attempt), codec
            )
        return shipped(c, phase, now_s, codec)

    patch.setattr(next_record, "enter", enter)


class _Ids:
    """Randomness for a step that has none."""

    def __init__(self, last: bytes) -> None:
        self._last = last

    def id(self) -> bytes:
        self._last = bytes(255 - byte for byte in self._last)
        return self._last

    def jitter(self) -> float:
        return 0.5

    def round_floor(self) -> int:
        return 0


@bug(
    ModelCheck(LATE_ACCEPT, "S1", order=((1, 3), (0, 1), (0, 3), (2, 2))),
    Directed(reconfiguration_scenarios.a_promise_is_all_that_is_left_of_a_recall),
)
def bare_promises_are_not_listed(patch: Patch) -> None:
    shipped = MemoryLedger.roles

    def roles(self: MemoryLedger, after: str = "", limit: int = 1000) -> list[str]:
        return [role for role in shipped(self, after, limit) if self.view(role)[1].accepted != ZERO]

    patch.setattr(MemoryLedger, "roles", roles)


def _quorum_of(patch: Patch, pick: Callable[[VoterList], VoterSet]) -> None:
    def is_quorum(self: VoterList, ids: Collection[bytes], *, at_least: int = 0) -> bool:
        voter_set = pick(self)
        return voter_set.count(ids) >= max(voter_set.q, at_least)

    patch.setattr(VoterList, "is_quorum", is_quorum)


def _judge_new_votes_where_there_are_no_old_ones(patch: Patch) -> None:
    shipped = tally.current_of

    def current_of(states: tally.States, voter_list: VoterList, ballot: Ballot) -> Tenure:
        if any(voter_list.current.node_of(v) for v in tally.promises(states, ballot)):
            return shipped(states, voter_list, ballot)
        return shipped(states, voter_list._replace(voter_sets=voter_list.voter_sets[::-1]), ballot)

    patch.setattr(tally, "current_of", current_of)


@bug(ModelCheck(STANDS["1-3"], "S3"), RandomSchedules("1-3", 200))
def the_new_voters_alone_are_a_joint_quorum(patch: Patch) -> None:
    _quorum_of(patch, lambda record: record.goal)
    _judge_new_votes_where_there_are_no_old_ones(patch)


@bug(ModelCheck(STANDS["3-others"], "S3"), RandomSchedules("3-4", 200))
def the_old_voters_alone_are_a_joint_quorum(patch: Patch) -> None:
    _quorum_of(patch, lambda record: record.current)


class _Open(VoterList):
    """A joint record that counts as a stable one."""

    is_joint = property(lambda self: False)


@bug(ModelCheck(STAND_IN_JOINT_EPOCH, "S3"), RandomSchedules("1-3", 200))
def nodes_stand_in_a_joint_epoch(patch: Patch) -> None:
    """The joint epoch has a fast round, decided by a fast quorum of the new voters."""
    patch.setattr(acceptor, "is_joint_epoch", lambda epoch: False)
    patch.setattr(VoterList, "fast_quorum", property(lambda self: self.goal.f))
    patch.setattr(
        VoterList,
        "is_fast_quorum",
        lambda self, ids, at_least=0: self.goal.count(ids) >= max(self.goal.f, at_least),
    )
    begin, enter_epoch = proposer.start, proposer.enter_epoch
    patch.setattr(
        proposer, "start", lambda order, voter_list, **rest: begin(order, _Open(*voter_list), **rest)
    )
    patch.setattr(
        proposer,
        "enter_epoch",
        lambda c, voter_list, now_s, rng: enter_epoch(c, _Open(*voter_list), now_s, rng),
    )


@bug(ModelCheck(STANDS["1-3"], "S2"), RandomSchedules("1-3", 200))
def fast_votes_of_old_are_judged_by_the_new_roll(patch: Patch) -> None:
    def current_of(states: tally.States, voter_list: VoterList, ballot: Ballot) -> Tenure:
        promised = tally.promises(states, ballot)
        voter_set = voter_list.goal
        return recover({v: s for v, s in states.items() if v in promised and voter_set.node_of(v)}, voter_set)

    patch.setattr(tally, "current_of", current_of)


@bug(
    ModelCheck(JOINT["1-3"], "S1"),
    Directed(reconfiguration_scenarios.new_voters_alone_accept_in_a_joint_epoch),
)
def new_voters_are_not_heard_in_a_joint_epoch(patch: Patch) -> None:
    """What they accept there may be chosen in the next epoch."""

    def current_of(states: tally.States, voter_list: VoterList, ballot: Ballot) -> Tenure:
        promised = tally.promises(states, ballot)
        voter_set = voter_list.current
        return recover({v: s for v, s in states.items() if v in promised and voter_set.node_of(v)}, voter_set)

    patch.setattr(tally, "current_of", current_of)


@bug(ModelCheck(STANDS["1-3"], "S1"), RandomSchedules("1-3", 200))
def nothing_is_carried_over(patch: Patch) -> None:
    shipped = reconfiguration._carry_next

    def carry_next(c: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Step[Reconfiguration]:
        return shipped(c.with_roles(waiting=()), now_s, rng, codec)

    patch.setattr(reconfiguration, "_carry_next", carry_next)


def _carry_by(patch: Patch, pick: Callable[[VoterList], VoterSet]) -> None:
    shipped = carry_over._decided

    def decided(c: Reconfiguration, carry: carry_over.RoleCopyBatch) -> frozenset[str]:
        alone = c.voter_list._replace(voter_sets=(pick(c.voter_list),))
        return shipped(c._replace(voter_list=alone), carry)

    patch.setattr(carry_over, "_decided", decided)


@bug(ModelCheck(STANDS["3-others"], "S1"), Directed(reconfiguration_scenarios.roles_meet_the_old_voters_only))
def roles_are_carried_by_the_old_voters_only(patch: Patch) -> None:
    _carry_by(patch, lambda record: record.current)


@bug(ModelCheck(STANDS["1-3"], "S2"), RandomSchedules("1-3", 200))
def roles_are_carried_by_the_new_voters_only(patch: Patch) -> None:
    _carry_by(patch, lambda record: record.goal)
    _judge_new_votes_where_there_are_no_old_ones(patch)


@bug(ModelCheck(JOINT["1-3"], "S2"), RandomSchedules("1-3", 200))
def promises_to_carry_roles_over_are_not_saved(patch):
    shipped = handler._receive_many

    def receive_many(ledger, message):
        before = dict(ledger._registers)
        reply = shipped(ledger, message)
        if isinstance(message, m.PrepareMany):
            ledger._registers = before
        return reply

    patch.setattr(handler, "_receive_many", receive_many)


@bug(RandomSchedules("3-others", 200))
def all_roles_of_a_message_get_the_tenure_of_the_first(patch):
    shipped = carry_over.messages

    def messages(c, carry):
        return shipped(c, carry._replace(tenures=carry.tenures[:1] * len(carry.roles)))

    patch.setattr(carry_over, "messages", messages)


@bug(ModelCheck(ONE_ACCEPTS, "S1"), RandomSchedules("3-others", 200))
def what_a_quorum_of_the_old_voters_accepted_is_not_carried_over(patch):
    """The new voters may not know it."""
    shipped = inventory.read

    def read(answers, voter_list, is_ahead):
        found = shipped(answers, voter_list, is_ahead)
        if found is None:
            return None
        alone = voter_list._replace(voter_sets=(voter_list.current,) * 2)
        return shipped({v: it for v, it in answers.items() if voter_list.current.node_of(v)}, alone, is_ahead)

    patch.setattr(inventory, "read", read)


@bug(ModelCheck(STANDS["1-3"], "S1"), RandomSchedules("1-3", 200))
def the_new_voters_list_the_roles(patch: Patch) -> None:
    """They need not know all roles."""
    shipped_list, shipped_carry = reconfiguration._on_list, reconfiguration._carry_next
    right: dict[int, VoterList] = {}

    def on_list(
        c: Reconfiguration, answer: m.BallotList, now_s: float, rng: Randomness, codec: Codec
    ) -> Step[Reconfiguration]:
        right[c.voter_list.epoch] = c.voter_list
        new = c.voter_list._replace(voter_sets=(c.voter_list.goal,) * 2)
        step = shipped_list(c._replace(voter_list=new), answer, now_s, rng, codec)
        return step._replace(state=step.state._replace(voter_list=c.voter_list))

    def carry_next(c: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Step[Reconfiguration]:
        return shipped_carry(c._replace(voter_list=right[c.voter_list.epoch]), now_s, rng, codec)

    patch.setattr(reconfiguration, "_on_list", on_list)
    patch.setattr(reconfiguration, "_carry_next", carry_next)


@bug(ModelCheck(STANDS["1-3"], "S1"), RandomSchedules("1-3", 200))
def a_second_coordinator_trusts_the_first(patch: Patch) -> None:
    """A coordinator that begins in a joint epoch assumes that all roles are carried over."""
    shipped = reconfiguration.start

    def begin(
        voter_list: VoterList,
        target: VoterSet | None,
        *,
        now_s: float,
        rng: Randomness,
        codec: Codec,
        **rest: Any,
    ) -> Step[Reconfiguration]:
        step = shipped(voter_list, target, now_s=now_s, rng=rng, codec=codec, **rest)
        return next_record.prepare(step.state, now_s, rng, codec) if voter_list.is_joint else step

    patch.setattr(reconfiguration, "start", begin)

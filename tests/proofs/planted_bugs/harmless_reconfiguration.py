"""Changes of the reconfiguration that look like bugs and are none."""

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import next_record, operation, proposer, reconfiguration
from polity_cli.core.consensus.machine import Codec, Randomness, Step
from polity_cli.core.consensus.operation import Proposer
from polity_cli.core.consensus.reconfiguration_state import Reconfiguration
from polity_cli.core.consensus.voter_list import VoterList
from tests.proofs.model.reconfiguration.cases import STANDS
from tests.proofs.planted_bugs.checks import ModelCheck, RandomSchedules
from tests.proofs.planted_bugs.reconfiguration import a_second_coordinator_trusts_the_first
from tests.proofs.planted_bugs.registry import harmless

Patch = pytest.MonkeyPatch


_CHECKS = (
    RandomSchedules("3-others", 60),
    ModelCheck(STANDS["1-3"], ""),
    RandomSchedules("1-3", 20),
    RandomSchedules("3-5", 20),
)


@harmless(*_CHECKS)
def a_last_record_that_somebody_accepted_is_not_prepared_for_again(patch: Patch) -> None:
    """The coordinator whose record was accepted had carried over all roles before that."""
    a_second_coordinator_trusts_the_first(patch)
    shipped = next_record._recover

    def recover(c: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Step[Reconfiguration]:
        promised = [state for voter, state in c.proposal.states if voter in c.asking.done_by]
        is_known = any(state.tenure.term == c.voter_list.epoch + 1 for state in promised)
        has_listed = c.roles.after or c.roles.lists
        if c.voter_list.is_joint and not is_known and not has_listed:
            return reconfiguration._list(c, now_s, rng, codec)
        return shipped(c, now_s, rng, codec)

    patch.setattr(next_record, "_recover", recover)


@harmless(*_CHECKS)
def the_last_record_is_chosen_by_the_new_voters_alone(patch: Patch) -> None:
    """Only one record can follow a joint one."""
    shipped = next_record.on_state

    def on_state(
        c: Reconfiguration, state: m.State, now_s: float, rng: Randomness, codec: Codec
    ) -> Step[Reconfiguration]:
        if not c.voter_list.is_joint:
            return shipped(c, state, now_s, rng, codec)
        alone = c.voter_list._replace(voter_sets=c.voter_list.voter_sets[1:])
        step = shipped(c._replace(voter_list=alone), state, now_s, rng, codec)
        return step._replace(state=step.state._replace(voter_list=c.voter_list))

    patch.setattr(next_record, "on_state", on_state)
    recover = next_record._recover

    def whole(c: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Step[Reconfiguration]:
        if not c.voter_list.is_joint and c.voter_list.epoch % 2 == 0:
            return next_record._propose(c, c.voter_list._replace(epoch=c.voter_list.epoch + 1), now_s, codec)
        return recover(c, now_s, rng, codec)

    patch.setattr(next_record, "_recover", whole)


@harmless(*_CHECKS)
def a_ballot_goes_on_in_the_next_epoch(patch: Patch) -> None:
    """A role for which there are only promises is carried over at a ballot above them."""
    shipped = proposer.enter_epoch

    def enter_epoch(c: Proposer, voter_list: VoterList, now_s: float, rng: Randomness) -> Step[Proposer]:
        if c.phase not in (operation.OperationPhase.PREPARE, operation.OperationPhase.ACCEPT):
            return shipped(c, voter_list, now_s, rng)
        c = c._replace(voter_list=voter_list, alive=frozenset(e.voter for e in voter_list.voters))
        return proposer._enter(c, c.phase, now_s)

    patch.setattr(proposer, "enter_epoch", enter_epoch)

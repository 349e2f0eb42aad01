"""The state of a voter change, as used by its steps and shown to the user."""

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.machine import Progress
from polity_cli.core.consensus.operation import RetryTiming
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import RoleCopyBatch
from polity_cli.core.consensus.tenure import Tenure
from tests.core.consensus.changes import GROWING
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import voter_id

JOINT = GROWING.voter_list.joint_with(GROWING.target)


def test_roles_that_are_carried_over_early_need_the_quorums_of_the_joint_voter_list():
    assert GROWING.deciding == GROWING.voter_list
    assert GROWING.with_roles(is_ahead=True).deciding == JOINT


def test_the_voter_list_that_began_this_epoch_is_not_its_successor():
    ballot = Ballot(3, b"attempt!")
    shown = [m.Register(ballot, ballot, Tenure(epoch, "digest", b"claim--1")) for epoch in (1, 2, 3)]
    assert [GROWING.has_successor(register) for register in shown] == [False, True, False]


def test_while_roles_are_carried_over_the_progress_shows_who_has_answered_for_them():
    carry = RoleCopyBatch(("a",), 0, agreed=((voter_id(0), {}), (voter_id(4), {})))
    change = (
        GROWING._replace(voter_list=JOINT, phase=Phase.CARRY)
        .with_roles(carries=(carry,))
        .with_done(voter_id(1))
    )
    assert change.progress == Progress("roles carried over", 2, 3, ("n1", "n2", "n3"))


def test_many_or_slow_voters_get_more_time_to_answer():
    many = GROWING._replace(voter_list=GROWING.voter_list._replace(voter_sets=(voter_set(*range(100)),)))
    slow = GROWING._replace(pace=RetryTiming().for_answers_after(2.0))
    assert min(many.wait_s, slow.wait_s) > 2 * GROWING.wait_s

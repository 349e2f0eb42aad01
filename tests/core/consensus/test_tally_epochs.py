"""What replies prove during and after a change of the voters."""

import pytest

from polity_cli.core.consensus import horizon, tally
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import RoleList
from tests.core.consensus.candidates import B1, B2, B4, EMPTIED, FRESH, OTHERS, POLITY, THIRD, accepted
from tests.proofs.simulator.voter_lists import THREE, first_voter_list, majority_of, voter_id

RECORD = first_voter_list(THREE)
JOINT = RECORD.joint_with(majority_of(3, 4, 5).voter_set)


def by_voter(*registers):
    return {voter_id(number): register for number, register in enumerate(registers)}


def test_the_vacancy_of_a_horizon_is_settled_only_if_a_quorum_shows_it():
    ballot = horizon.at(5, 1000)
    deleted = horizon.applied(None, ballot, ballot)
    assert tally.settled(by_voter(deleted, FRESH), RECORD) is None
    assert tally.settled(by_voter(deleted, deleted), RECORD).tenure.term == 1000


@pytest.mark.parametrize(
    ("ballot", "tenure", "current"),
    [(B2, THIRD, THIRD), (B1.fast, THIRD, EMPTIED), (ZERO.fast, OTHERS, EMPTIED)],
)
def test_of_a_new_voter_only_a_newer_classic_acceptance_is_recovered(ballot, tenure, current):
    old, new = accepted(B1, EMPTIED, B4), accepted(ballot, tenure, B4)
    assert tally.current_of(by_voter(old, old, old, new, new), JOINT, B4) == current


def test_no_role_is_missed_if_the_lists_are_cut_at_different_names():
    def answer(roles, more):
        return RoleList(b"attempt1", b"voter000", POLITY, 2, tuple(roles), more)

    answers = [answer("a", more=False), answer("bce", more=True), answer("dfg", more=True)]
    assert tally.listed(answers) == (set("abcde"), "e")


def test_the_acceptance_of_an_unlisted_voter_is_not_recovered():
    states = by_voter(*[accepted(B1, EMPTIED, B4)] * 6, accepted(B2, THIRD, B4))
    assert tally.current_of(states, JOINT, B4) == EMPTIED


def test_a_joint_epoch_recovers_a_tenure_that_has_only_fast_votes():
    assert tally.current_of(by_voter(*[accepted(ZERO.fast, OTHERS, B4)] * 5), JOINT, B4) == OTHERS

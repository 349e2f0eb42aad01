"""Which roles a voter change must decide again, based on the voters' role lists."""

import pytest

from polity_cli.core.consensus import inventory
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from tests.core.consensus.changes import OTHERS, carries, is_carried, with_roles
from tests.proofs.simulator.calls import Died, alter
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import POLITY, THREE, first_voter_list, voter_id


def test_a_second_attempt_resumes_where_the_first_one_stopped():
    cluster, record, roles = with_roles(30)

    def die(message):
        if carries(cluster)["AcceptMany"] > 3:
            cluster.on_ask = lambda message: None
            raise Died

    cluster.on_ask = die
    with pytest.raises(Died):
        alter(cluster, record, OTHERS)
    cluster.sent.clear()
    joint = record.joint_with(OTHERS)
    outcome = alter(cluster, joint, None, node="n4")
    assert carries(cluster) == {"PrepareMany": 3, "AcceptMany": 3}
    assert len(outcome.carried) == 15
    is_carried(cluster, outcome._replace(carried=roles), roles)


JOINT = first_voter_list(THREE).joint_with(voter_set(1, 2, 3, rule=THREE.rule))
"""Voter 0 goes, and voter 3 comes."""
B5, B7 = Ballot(5, b"attempt5"), Ballot(7, b"attempt7")
AT_5 = m.RoleBallots("a", B5, B5)


def read(lists, *, more=(), is_ahead=False):
    """The page in the lists of these voters, by their numbers."""
    answers = {
        voter_id(number): m.BallotList(b"attempt!", voter_id(number), POLITY, 2, tuple(roles), number in more)
        for number, roles in lists.items()
    }
    return inventory.read(answers, JOINT, is_ahead)


@pytest.mark.parametrize(
    ("lists", "waiting"),
    [
        ({1: [AT_5], 2: [AT_5], 3: []}, ()),
        ({0: [AT_5], 1: [AT_5], 3: []}, ((5, "a"),)),
        ({1: [AT_5], 2: [AT_5], 3: [AT_5._replace(promised=B7)]}, ((7, "a"),)),
        (dict.fromkeys((1, 2), (AT_5._replace(promised=B7),)), ((7, "a"),)),
        (dict.fromkeys((1, 2), (m.RoleBallots("a", B5.fast, B5.fast),)), ((5, "a"),)),
    ],
    ids=["both quorums", "only the old one", "one has promised more", "all have promised more", "votes"],
)
def test_a_role_is_settled_only_at_one_classic_ballot_of_both_quorums(lists, waiting):
    assert read(lists).roles == waiting


def test_a_page_needs_both_quorums_and_ends_with_the_shortest_list():
    a, b, c = (AT_5._replace(role=role, promised=B7) for role in "abc")
    assert read({0: [a], 1: [a]}) is None
    page = read({0: [a], 1: [a, b, c], 2: [b]}, more=(1, 2))
    assert ([role for _, role in page.roles], page.cut) == (["a", "b"], "b")


def test_a_tombstone_is_settled_only_if_every_new_voter_has_sent_its_list():
    gone = [AT_5._replace(forgotten=4)]
    assert read({0: gone, 1: gone, 2: gone}).roles == ((5, "a"),)
    assert read({1: gone, 2: gone, 3: []}).roles == ()
    assert read({1: gone, 2: gone, 3: [AT_5]}).roles == ((5, "a"),)


def test_ahead_of_the_joint_epoch_a_tombstone_is_settled_like_any_role():
    gone = [AT_5._replace(forgotten=4)]
    assert read({1: gone, 2: gone}, is_ahead=True).roles == ()


def test_a_role_that_only_new_voters_list_is_carried_over():
    assert read({1: [], 2: [], 3: [AT_5]}).roles == ((5, "a"),)

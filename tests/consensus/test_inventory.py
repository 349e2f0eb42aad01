"""Which roles a change of the electorate must decide anew, by the lists of the voters."""

from __future__ import annotations

import pytest

from polity_cli.consensus import horizon, inventory
from polity_cli.consensus import messages as m
from polity_cli.consensus.ballot import ZERO, Ballot
from polity_cli.consensus.inventory import ListedRole, Page
from tests.consensus.changes import OTHERS, carries, is_carried, with_roles
from tests.simulator.calls import Died, alter
from tests.simulator.cluster import roll
from tests.simulator.electorates import POLITY, THREE, founding_record, voter_id


def test_a_second_attempt_goes_on_where_the_first_one_stopped():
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


JOINT = founding_record(THREE).joint_with(roll(1, 2, 3, rule=THREE.rule))
"""Voter 0 goes, and voter 3 comes."""
B5, B7 = Ballot(5, b"attempt5"), Ballot(7, b"attempt7")
AT_5 = m.RoleBallots("a", B5, B5)


def read(lists, *, more=()):
    """The page in the lists of these voters, by their numbers."""
    answers = {
        voter_id(number): m.BallotList(b"attempt!", voter_id(number), POLITY, 2, tuple(roles), number in more)
        for number, roles in lists.items()
    }
    return inventory.read(answers, JOINT)


@pytest.mark.parametrize(
    ("lists", "settled"),
    [
        ({1: [AT_5], 2: [AT_5], 3: []}, B5),
        ({0: [AT_5], 1: [AT_5], 3: []}, None),
        ({1: [AT_5], 2: [AT_5], 3: [AT_5._replace(promised=B7)]}, None),
        (dict.fromkeys((1, 2), (AT_5._replace(promised=B7),)), None),
        (dict.fromkeys((1, 2), (m.RoleBallots("a", B5.fast, B5.fast),)), None),
    ],
    ids=["both quorums", "only the old one", "one has promised more", "all have promised more", "votes"],
)
def test_a_role_is_settled_only_at_one_classic_ballot_of_both_quorums(lists, settled):
    assert [role.settled for role in read(lists).roles] == [settled]


def test_a_page_needs_both_quorums_and_ends_with_the_shortest_list():
    a, b, c = (AT_5._replace(role=role) for role in "abc")
    assert read({0: [a], 1: [a]}) is None
    page = read({0: [a], 1: [a, b, c], 2: [b]}, more=(1, 2))
    assert ([it.role for it in page.roles], page.cut) == (["a", "b"], "b")


def test_a_role_is_forgotten_only_if_no_old_or_new_voter_lists_it_as_in_use():
    gone = AT_5._replace(forgotten=4)
    assert read({1: [gone], 2: [gone._replace(forgotten=6)], 3: []}).roles[0].forgotten == 6
    assert read({1: [gone], 2: [AT_5]}).roles[0].forgotten == 0
    assert read({1: [gone], 2: [gone], 3: [AT_5]}).roles[0].forgotten == 0


def test_a_role_that_only_new_voters_list_is_carried_over_only_above_a_horizon():
    page = read({1: [], 2: [], 3: [AT_5]})
    assert inventory.to_carry(page, ZERO, 10) == ()
    assert inventory.to_carry(page, horizon.at(6, 6), 10) == ((10, "a"),)


def test_a_horizon_is_raised_only_below_what_the_voters_have_promised_on_every_page():
    gone = Page((ListedRole("gone", 5, None, 4),), "gone", B7)
    assert inventory.raised(gone, ZERO) == horizon.at(6, 6)
    pages = inventory.joined(inventory.joined(inventory.EMPTY, Page((), "a", B5)), gone)
    assert inventory.raised(pages, ZERO) == ZERO


def test_roles_are_carried_over_unless_they_are_settled_above_the_horizon_or_covered_by_it():
    roles = (
        ListedRole("far ahead", 900),
        ListedRole("settled above", 7, B7),
        ListedRole("settled below", 5, B5),
        ListedRole("covered", 5, None, 4),
        ListedRole("forgotten in a later term", 5, None, 8),
        ListedRole("asked for since", 7, None, 4),
    )
    assert inventory.to_carry(Page(roles), horizon.at(6, 6), 10) == (
        (10, "asked for since"),
        (10, "forgotten in a later term"),
        (10, "settled below"),
        (900, "far ahead"),
    )

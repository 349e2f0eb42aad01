"""Which voters a wish enrols and strikes off."""

from __future__ import annotations

from polity_cli.consensus.electorate import Enrolled
from polity_cli.consensus.enrolment import Wish, wish_of
from polity_cli.consensus.quorum import QuorumPercentage
from tests.simulator.cluster import roll
from tests.simulator.electorates import voter_id


def test_a_node_that_seems_gone_but_answers_stays():
    assert wish_of(roll(1, 2, 3), answering={"n3": voter_id(3)}, gone=frozenset({"n3"})) == Wish()


def test_an_electorate_with_too_many_voters_replaces_a_lost_ledger_but_takes_no_new_node():
    answering = {"n1": voter_id(9), "n5": voter_id(5), "n6": voter_id(6)}
    wish = wish_of(roll(1, 2, 3, 4), answering=answering, gone=frozenset(), most=3)
    assert wish == Wish((Enrolled(voter_id(9), "n1"),))


def test_a_wish_keeps_what_another_node_has_changed_meanwhile():
    stricter = QuorumPercentage(0.7, 3)
    wish = wish_of(roll(1, 2, 3), answering={"n4": voter_id(4)}, gone=frozenset({"n1"}))
    assert wish.applied_to(roll(1, 2, 3, 5, rule=stricter)) == roll(2, 3, 4, 5, rule=stricter)

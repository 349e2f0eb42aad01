"""Which voters a change request adds and removes."""

from itertools import combinations

import pytest

from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.voter_change import VoterChange, change_for
from polity_cli.core.consensus.voter_list import Enrolled
from polity_cli.errors import BadInput
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import MAJORITY, voter_id


def test_a_node_that_appears_gone_but_answers_remains_a_voter():
    assert (
        change_for(voter_set(1, 2, 3), answering={"n3": voter_id(3)}, gone=frozenset({"n3"})) == VoterChange()
    )


def test_an_oversized_voter_set_replaces_a_lost_ledger_but_adds_no_new_node():
    answering = {"n1": voter_id(9), "n5": voter_id(5), "n6": voter_id(6)}
    voter_change = change_for(voter_set(1, 2, 3, 4), answering=answering, gone=frozenset(), most=3)
    assert voter_change == VoterChange((Enrolled(voter_id(9), "n1"),))


def test_a_request_preserves_concurrent_changes_by_another_node():
    stricter = QuorumPercentage(0.7, 3)
    voter_change = change_for(voter_set(1, 2, 3), answering={"n4": voter_id(4)}, gone=frozenset({"n1"}))
    assert voter_change.applied_to(voter_set(1, 2, 3, 5, rule=stricter)) == voter_set(
        2, 3, 4, 5, rule=stricter
    )


def test_a_new_voter_replaces_the_old_one_of_its_node() -> None:
    wanted = VoterChange(add=(Enrolled(voter_id(9), "n3"), Enrolled(voter_id(4), "n4"))).applied_to(
        voter_set(1, 2, 3)
    )
    assert {(e.node, e.voter) for e in wanted.voters} == {
        ("n1", voter_id(1)),
        ("n2", voter_id(2)),
        ("n3", voter_id(9)),
        ("n4", voter_id(4)),
    }


def test_a_request_with_an_unsafe_quorum_rule_is_refused() -> None:
    with pytest.raises(BadInput, match="votes, but there are only"):
        VoterChange(remove=frozenset({"n3"})).applied_to(voter_set(1, 2, 3))
    lenient = VoterChange(remove=frozenset({"n3"}), rule=QuorumPercentage(0.5, 1))
    assert lenient.applied_to(voter_set(1, 2, 3)).q == 2


def test_applying_a_request_is_idempotent() -> None:
    voter_change = VoterChange(add=(Enrolled(voter_id(4), "n4"),), remove=frozenset({"n1"}))
    once = voter_change.applied_to(voter_set(1, 2, 3))
    assert voter_change.applied_to(once) == once


def test_a_request_adds_nodes_that_answer_and_removes_absent_ones() -> None:
    answering = {"n1": voter_id(1), "n2": voter_id(8), "n4": voter_id(4)}
    voter_change = change_for(voter_set(1, 2, 3, 5), answering=answering, gone=frozenset({"n5", "n7"}))
    assert {e.node: e.voter for e in voter_change.add} == {"n2": voter_id(8), "n4": voter_id(4)}
    assert voter_change.remove == {"n5"}
    assert {e.node for e in voter_change.applied_to(voter_set(1, 2, 3, 5)).voters} == {"n1", "n2", "n3", "n4"}


def test_copies_of_one_ledger_are_not_added_as_voters() -> None:
    answering = {"n3": voter_id(3), "n4": voter_id(7), "n5": voter_id(7), "n6": voter_id(6)}
    voter_change = change_for(voter_set(1, 2, 3), answering=answering, gone=frozenset())
    assert [e.node for e in voter_change.add] == ["n6"]


def test_if_the_voter_set_is_full_a_node_replaces_one_that_left() -> None:
    answering = {name: voter_id(int(name[1:])) for name in ("n1", "n2", "n3", "n4", "n5")}
    voter_change = change_for(voter_set(1, 2, 3), answering=answering, gone=frozenset(), most=4)
    assert [e.node for e in voter_change.add] == ["n4"]
    del answering["n3"]
    voter_change = change_for(voter_set(1, 2, 3, 4), answering=answering, gone=frozenset({"n3"}), most=4)
    assert [e.node for e in voter_change.add] == ["n5"]
    assert voter_change.remove == {"n3"}


@pytest.mark.parametrize(
    ("voters", "joined", "absent", "expected"),
    [
        ("123", "", "3", "123"),
        ("12345", "", "45", "12345"),
        ("1234", "", "4", "123"),
        ("123456", "", "56", "12346"),
        ("123", "4", "3", "124"),
        ("12345", "67", "45", "12367"),
    ],
)
def test_an_automatic_change_does_not_reduce_fault_tolerance(voters, joined, absent, expected):
    add = tuple(Enrolled(voter_id(int(n)), f"n{n}") for n in joined)
    voter_change = VoterChange(add, frozenset(f"n{n}" for n in absent), keeps_tolerance=True)
    assert voter_change.applied_to(voter_set(*map(int, voters), rule=MAJORITY)) == voter_set(
        *map(int, expected), rule=MAJORITY
    )


@pytest.mark.parametrize("rule", [MAJORITY, QuorumPercentage(0.5, 3), QuorumPercentage(0.66, 2)], ids=str)
@pytest.mark.parametrize("size", range(3, 8))
def test_every_quorum_remains_a_quorum_after_automatic_removals_in_any_order(size, rule):
    before = voter_set(*range(1, size + 1), rule=rule)
    after = before
    for absent in (["n1"], ["n3", "n2"], [e.node for e in before.voters]):  # as by nodes that race
        voter_change = VoterChange(remove=frozenset(absent), keeps_tolerance=True)
        after = voter_change.applied_to(after)
        assert voter_change.applied_to(after) == after
        for quorum in combinations([e.voter for e in before.voters], before.q):
            assert after.count(quorum) >= after.q

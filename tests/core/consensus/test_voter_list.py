"""Voter records, and quorums of single and joint voter sets."""

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus.quorum import QuorumPercentage, QuorumRule, SimpleMajority
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet, first_record
from polity_cli.errors import BadInput

MAJORITY = QuorumPercentage(0.5, 1)


def ids(*numbers: int) -> frozenset[bytes]:
    return frozenset(b"voter%03d" % i for i in numbers)


def voter_set(*numbers: int, rule: QuorumRule = MAJORITY) -> VoterSet:
    return VoterSet(tuple(Enrolled(b"voter%03d" % i, f"n{i}") for i in numbers), rule)


def stable(*numbers: int, rule: QuorumRule = MAJORITY) -> VoterList:
    return VoterList(b"a polity", 1, (voter_set(*numbers, rule=rule),))


def joint(old: VoterSet, new: VoterSet) -> VoterList:
    return VoterList(b"a polity", 2, (old, new))


def test_a_quorum_counts_only_members_of_the_voter_set() -> None:
    three = stable(0, 1, 2)
    assert three.is_quorum(ids(0, 2))
    assert not three.is_quorum(ids(0, 7, 8, 9))
    assert not three.is_quorum(ids())


def test_a_fast_quorum_of_three_is_all_and_of_five_is_four() -> None:
    assert not stable(0, 1, 2).is_fast_quorum(ids(0, 1))
    assert stable(0, 1, 2).is_fast_quorum(ids(0, 1, 2))
    assert not stable(0, 1, 2, 3, 4).is_fast_quorum(ids(0, 1, 2))
    assert stable(0, 1, 2, 3, 4).is_fast_quorum(ids(0, 1, 2, 3))
    assert stable(0, 1, 2).fast_quorum == 3


def test_more_votes_can_be_required_but_never_fewer() -> None:
    five = stable(0, 1, 2, 3, 4)
    assert not five.is_quorum(ids(0, 1, 2, 3), at_least=5)
    assert five.is_quorum(ids(0, 1, 2), at_least=1)
    assert not five.is_quorum(ids(0, 1), at_least=1)
    assert not five.is_fast_quorum(ids(0, 1, 2, 3), at_least=5)
    assert not five.is_fast_quorum(ids(0, 1, 2), at_least=2)


def test_a_joint_configuration_needs_a_quorum_of_both_voter_sets() -> None:
    growing = joint(voter_set(0, 1, 2), voter_set(0, 1, 2, 3, 4))
    assert not growing.is_quorum(ids(0, 3, 4))
    assert not growing.is_quorum(ids(0, 1))
    assert growing.is_quorum(ids(0, 1, 4))
    assert growing.has_quorum_on({"n0", "n1", "n4"})
    assert not growing.has_quorum_on({"n0", "n1", "stranger"})
    assert not growing.has_quorum_on({"n0", "n3", "n4"})
    apart = joint(voter_set(0, 1, 2), voter_set(3, 4, 5))
    assert not apart.is_quorum(ids(0, 1, 2))
    assert not apart.is_quorum(ids(3, 4, 5))
    assert apart.is_quorum(ids(0, 1, 4, 5))
    assert not apart.is_quorum(ids(0, 1, 4, 5), at_least=3)


def test_a_joint_configuration_has_no_fast_round() -> None:
    growing = joint(voter_set(0, 1, 2), voter_set(0, 1, 2, 3))
    assert growing.is_joint
    assert growing.fast_quorum is None
    assert not growing.is_fast_quorum(ids(0, 1, 2, 3))


def test_the_current_voter_set_of_a_joint_configuration_is_the_old_one() -> None:
    growing = joint(voter_set(0), voter_set(0, 1, 2))
    assert growing.current == voter_set(0)
    assert [e.node for e in growing.voters] == ["n0", "n1", "n2"]


def test_voters_of_both_sets_are_listed_once_by_node_name() -> None:
    changing = joint(voter_set(2, 0, 1), voter_set(3, 1))
    assert [e.node for e in changing.voters] == ["n0", "n1", "n2", "n3"]
    assert changing.node_of(b"voter003") == "n3"
    assert changing.node_of(b"voter002") == "n2"
    assert changing.node_of(b"voter009") is None


@given(st.integers(1, 7), st.integers(500_000, 1_000_000), st.data())
def test_two_quorums_always_intersect_and_two_fast_ones_intersect_within_a_classic_one(
    n: int, millionths: int, data: st.DataObject
) -> None:
    voter_list = stable(*range(n), rule=QuorumRule(millionths, 1))
    voters = st.sets(st.integers(0, n - 1)).map(lambda s: ids(*s))
    a, b, c = data.draw(voters), data.draw(voters), data.draw(voters)
    if voter_list.is_quorum(a) and voter_list.is_quorum(b):
        assert a & b
    if voter_list.is_quorum(a) and voter_list.is_fast_quorum(b) and voter_list.is_fast_quorum(c):
        assert a & b & c


@pytest.mark.parametrize(
    "new", [voter_set(0, 1, 2), voter_set(0, 1, 2, 3, 4), voter_set(5, 6, 7), voter_set(2)]
)
def test_a_joint_quorum_intersects_every_old_and_new_quorum(new: VoterSet) -> None:
    old = voter_set(0, 1, 2)
    both = joint(old, new)
    everyone = [e.voter for e in both.voters]
    subsets = [frozenset(s) for k in range(len(everyone) + 1) for s in combinations(everyone, k)]
    quorums = [s for s in subsets if both.is_quorum(s)]
    assert quorums
    for alone in (old, new):
        voter_list = VoterList(b"a polity", 3, (alone,))
        assert all(q & s for q in quorums for s in subsets if voter_list.is_quorum(s))


def test_a_bootstrap_voter_list_is_sorted_and_has_epoch_one() -> None:
    record = first_record(b"a polity", list(reversed(voter_set(0, 1, 2).voters)), MAJORITY)
    assert record == VoterList(b"a polity", 1, (voter_set(0, 1, 2),))
    assert not record.is_joint


def test_a_first_voter_list_with_an_unsafe_rule_is_refused() -> None:
    with pytest.raises(BadInput, match="votes, but there are only"):
        first_record(b"a polity", voter_set(0, 1).voters, SimpleMajority)
    with pytest.raises(BadInput, match="unsafe"):
        first_record(b"a polity", voter_set(0, 1, 2, 3).voters, QuorumPercentage(0.3, 1))


def test_the_required_votes_are_limited_to_the_size_of_each_voter_set() -> None:
    """In a joint voter list that applies to each roll."""
    both = joint(voter_set(0, 1, 2), voter_set(0, 1, 2, 3, 4))
    assert not both.is_quorum(ids(0, 1, 2, 3), at_least=5)
    assert both.is_quorum(ids(0, 1, 2, 3, 4), at_least=5)
    alone = VoterList(b"a polity", 1, (voter_set(0, 1, 2),))
    assert alone.is_quorum(ids(0, 1, 2), at_least=5)
    assert alone.is_fast_quorum(ids(0, 1, 2), at_least=5)
    assert not alone.is_quorum(ids(0, 1), at_least=5)

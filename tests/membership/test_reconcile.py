"""When the electorate must change to match the cluster, and for how long a node may be absent."""

from __future__ import annotations

import pytest

from polity_cli.config.settings import ReconcileSettings
from polity_cli.consensus.electorate import Electorate, Enrolled
from polity_cli.consensus.enrolment import MOST_VOTERS, Wish, wish_of
from polity_cli.consensus.quorum import QuorumPercentage
from polity_cli.errors import BadInput
from polity_cli.membership.reconcile import Absences, is_due
from polity_cli.transport.port import Node
from tests.simulator.cluster import roll
from tests.simulator.electorates import POLITY, voter_id

STABLE = Electorate(POLITY, 1, (roll(1, 2, 3),))
ALIVE = tuple(Node(f"n{n}", "alive", True) for n in (1, 2, 3))
NOBODY: frozenset[str] = frozenset()


def due(
    electorate: Electorate,
    *more: Node,
    me: tuple[str, bytes] = ("n1", voter_id(1)),
    gone: frozenset[str] = NOBODY,
) -> bool:
    return is_due(electorate, (*ALIVE, *more), *me, gone)


def test_nothing_is_due_if_the_electorate_matches() -> None:
    assert not due(STABLE)
    assert not due(STABLE, Node("n4", "alive", False), Node("n5", "failed", True), Node("n6", "left", True))
    assert not due(STABLE, me=("n9", b"")), "a node without a ledger is no voter"


@pytest.mark.parametrize(
    ("electorate", "more", "me", "gone"),
    [
        (STABLE.joint_with(roll(1, 2, 3, 4)), (), ("n1", voter_id(1)), NOBODY),
        (STABLE, (Node("n4", "alive", True),), ("n1", voter_id(1)), NOBODY),
        (STABLE, (), ("n1", voter_id(9)), NOBODY),
        (STABLE, (), ("n1", voter_id(1)), frozenset({"n3"})),
    ],
    ids=["a change under way", "a new node", "a lost ledger", "an absent voter"],
)
def test_a_change_is_due_if_the_electorate_does_not_match(
    electorate: Electorate, more: tuple[Node, ...], me: tuple[str, bytes], gone: frozenset[str]
) -> None:
    assert due(electorate, *more, me=me, gone=gone)


def test_a_new_node_waits_while_the_electorate_is_full() -> None:
    full = Electorate(POLITY, 1, (roll(*range(1, MOST_VOTERS + 1)),))
    new_node = Node("n999", "alive", True)
    assert not due(full, new_node)
    assert due(full, new_node, gone=frozenset({"n7"}))


def test_an_absence_begins_when_it_is_first_seen_and_ends_with_the_return() -> None:
    upkeep = ReconcileSettings(leave_grace_s=100.0)
    left, back = Node("n3", "left", True), Node("n3", "alive", True)
    seen = Absences().look([left], 1000.0)
    assert seen.over(upkeep, 1099.0) == NOBODY
    assert seen.look([left], 1050.0) == seen
    assert seen.over(upkeep, 1100.0) == {"n3"}
    again = seen.look([back], 1060.0).look([left], 1070.0)
    assert again.over(upkeep, 1169.0) == NOBODY
    assert again.over(upkeep, 1170.0) == {"n3"}


def test_setting_the_clock_back_restarts_the_grace_period() -> None:
    left = Node("n3", "left", True)
    seen = Absences().look([left], 1000.0).look([left], 500.0)
    assert seen.over(ReconcileSettings(leave_grace_s=100.0), 599.0) == NOBODY
    assert seen.over(ReconcileSettings(leave_grace_s=100.0), 600.0) == {"n3"}


def test_failed_nodes_stay_unless_a_limit_is_set() -> None:
    seen = Absences().look([Node("n3", "failed", True)], 0.0)
    assert seen.over(ReconcileSettings(), 1e9) == NOBODY
    assert seen.over(ReconcileSettings(strike_failed_after_s=60.0), 60.0) == {"n3"}
    left = seen.look([Node("n3", "left", True)], 50.0)
    assert left.over(ReconcileSettings(strike_failed_after_s=60.0, leave_grace_s=60.0), 100.0) == NOBODY


def test_a_grace_period_begins_anew_after_a_long_time_without_a_check():
    limits = ReconcileSettings(leave_grace_s=100.0, strike_failed_after_s=100.0)
    absent = [Node("n2", "failed", True), Node("n3", "left", True)]
    seen = Absences().look(absent, 0.0)
    assert seen.after(20.0) == seen
    assert (seen.may_return(limits, 99.0), seen.may_return(limits, 100.0)) == ({"n3"}, NOBODY)
    assert seen.after(86400.0).look(absent, 86400.0).over(limits, 86400.0) == {"n2"}


# Wishes


def test_a_new_voter_replaces_the_old_one_of_its_node() -> None:
    wanted = Wish(enrol=(Enrolled(voter_id(9), "n3"), Enrolled(voter_id(4), "n4"))).applied_to(roll(1, 2, 3))
    assert {(e.node, e.voter) for e in wanted.voters} == {
        ("n1", voter_id(1)),
        ("n2", voter_id(2)),
        ("n3", voter_id(9)),
        ("n4", voter_id(4)),
    }


def test_a_wish_with_an_unsafe_rule_is_refused() -> None:
    with pytest.raises(BadInput, match="never give"):
        Wish(strike=frozenset({"n3"})).applied_to(roll(1, 2, 3))
    lenient = Wish(strike=frozenset({"n3"}), rule=QuorumPercentage(0.5, 1))
    assert lenient.applied_to(roll(1, 2, 3)).q == 2


def test_a_wish_can_be_applied_twice() -> None:
    wish = Wish(enrol=(Enrolled(voter_id(4), "n4"),), strike=frozenset({"n1"}))
    once = wish.applied_to(roll(1, 2, 3))
    assert wish.applied_to(once) == once


def test_the_wish_enrols_nodes_that_answer_and_removes_absent_ones() -> None:
    answering = {"n1": voter_id(1), "n2": voter_id(8), "n4": voter_id(4)}
    wish = wish_of(roll(1, 2, 3, 5), answering=answering, gone=frozenset({"n5", "n7"}))
    assert {e.node: e.voter for e in wish.enrol} == {"n2": voter_id(8), "n4": voter_id(4)}
    assert wish.strike == {"n5"}
    assert {e.node for e in wish.applied_to(roll(1, 2, 3, 5)).voters} == {"n1", "n2", "n3", "n4"}


def test_copies_of_one_ledger_are_not_enrolled() -> None:
    answering = {"n3": voter_id(3), "n4": voter_id(7), "n5": voter_id(7), "n6": voter_id(6)}
    wish = wish_of(roll(1, 2, 3), answering=answering, gone=NOBODY)
    assert [e.node for e in wish.enrol] == ["n6"]


def test_if_the_electorate_is_full_a_node_replaces_one_that_left() -> None:
    answering = {name: voter_id(int(name[1:])) for name in ("n1", "n2", "n3", "n4", "n5")}
    wish = wish_of(roll(1, 2, 3), answering=answering, gone=NOBODY, most=4)
    assert [e.node for e in wish.enrol] == ["n4"]
    del answering["n3"]
    wish = wish_of(roll(1, 2, 3, 4), answering=answering, gone=frozenset({"n3"}), most=4)
    assert [e.node for e in wish.enrol] == ["n5"]
    assert wish.strike == {"n3"}

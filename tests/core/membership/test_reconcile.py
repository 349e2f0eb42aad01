"""When the voter set must change to match the cluster, and for how long a node may be absent."""

import shutil
import time
from pathlib import Path

import pytest

from polity_cli.core.client.client import open_session
from polity_cli.core.config.settings import ReconcileSettings, load
from polity_cli.core.consensus.voter_change import MOST_VOTERS
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.absences import Absences
from polity_cli.core.membership.observation import assumed_facts
from polity_cli.core.membership.policy import Absence, next_change
from polity_cli.core.membership.reconcile import is_due, reconcile
from polity_cli.core.transport.port import Node
from polity_cli.devcluster import wait_for
from tests.core.membership.on_nodes import TIMEOUT_S, identity, listed_voters
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import MAJORITY, POLITY, voter_id
from tests.real.cluster.commands import OK, ask, bootstrapped, ledger_files
from tests.support.clusters import ClusterFactory, wait_until_voting

STABLE = VoterList(POLITY, 1, (voter_set(1, 2, 3),))
ALIVE = tuple(Node(f"n{n}", "alive", True) for n in (1, 2, 3))
NOBODY: frozenset[str] = frozenset()


def due(
    voter_list: VoterList,
    *more: Node,
    me: tuple[str, bytes] = ("n1", voter_id(1)),
    gone: frozenset[str] = NOBODY,
) -> bool:
    facts = assumed_facts(voter_list.goal, (*ALIVE, *more), dict([me]))
    facts = facts._replace(absent=dict.fromkeys(gone, Absence("left", 900.0)))
    return is_due(voter_list, facts, ReconcileSettings())


def over(absences, limits, now_s):
    """Return the absent voters that are removed when enough new nodes are available."""
    members = [Node(f"n{n}", "alive", True) for n in (1, 4, 5)]
    facts = assumed_facts(voter_set(1, 2, 3), members, {})._replace(absent=absences.at(now_s))
    return next_change(facts, limits).remove


def test_no_change_is_due_if_the_voter_set_matches() -> None:
    assert not due(STABLE)
    assert not due(STABLE, Node("n4", "alive", False), Node("n5", "failed", True), Node("n6", "left", True))
    assert not due(STABLE, me=("n9", b"")), "a node without a ledger is no voter"
    assert not due(STABLE, gone=frozenset({"n3"})), "one of three voters cannot be spared"


@pytest.mark.parametrize(
    ("voter_list", "more", "me", "gone"),
    [
        (STABLE.joint_with(voter_set(1, 2, 3, 4)), (), ("n1", voter_id(1)), NOBODY),
        (STABLE, (Node("n4", "alive", True),), ("n1", voter_id(1)), NOBODY),
        (STABLE, (), ("n1", voter_id(9)), NOBODY),
        (
            VoterList(POLITY, 1, (voter_set(1, 2, 3, 4, rule=MAJORITY),)),
            (),
            ("n1", voter_id(1)),
            frozenset({"n4"}),
        ),
    ],
    ids=["a change under way", "a new node", "a lost ledger", "an absent voter"],
)
def test_a_change_is_due_if_the_voter_set_does_not_match(
    voter_list: VoterList, more: tuple[Node, ...], me: tuple[str, bytes], gone: frozenset[str]
) -> None:
    assert due(voter_list, *more, me=me, gone=gone)


def test_a_new_node_waits_while_the_voter_set_is_full() -> None:
    full = VoterList(POLITY, 1, (voter_set(*range(1, MOST_VOTERS + 1)),))
    new_node = Node("n999", "alive", True)
    assert not due(full, new_node)
    assert due(full, new_node, gone=frozenset({"n7"}))


def test_an_absence_starts_when_it_is_first_seen_and_ends_with_the_return() -> None:
    inspector = ReconcileSettings(leave_grace_s=100.0)
    left, back = Node("n3", "left", True), Node("n3", "alive", True)
    seen = Absences().updated([left], 1000.0)
    assert over(seen, inspector, 1099.0) == NOBODY
    assert seen.updated([left], 1050.0) == seen
    assert over(seen, inspector, 1100.0) == {"n3"}
    again = seen.updated([back], 1060.0).updated([left], 1070.0)
    assert over(again, inspector, 1169.0) == NOBODY
    assert over(again, inspector, 1170.0) == {"n3"}


def test_setting_the_clock_back_restarts_the_grace_period() -> None:
    left = Node("n3", "left", True)
    seen = Absences().updated([left], 1000.0).updated([left], 500.0)
    assert over(seen, ReconcileSettings(leave_grace_s=100.0), 599.0) == NOBODY
    assert over(seen, ReconcileSettings(leave_grace_s=100.0), 600.0) == {"n3"}


def test_failed_nodes_stay_unless_a_limit_is_set() -> None:
    seen = Absences().updated([Node("n3", "failed", True)], 0.0)
    assert over(seen, ReconcileSettings(), 1e9) == NOBODY
    assert over(seen, ReconcileSettings(strike_failed_after_s=60.0), 60.0) == {"n3"}
    left = seen.updated([Node("n3", "left", True)], 50.0)
    assert over(left, ReconcileSettings(strike_failed_after_s=60.0, leave_grace_s=60.0), 100.0) == NOBODY


def test_a_grace_period_restarts_after_a_long_time_without_a_check():
    limits = ReconcileSettings(leave_grace_s=100.0, strike_failed_after_s=100.0)
    absent = [Node("n2", "failed", True), Node("n3", "left", True)]
    seen = Absences().updated(absent, 0.0)
    assert seen.after(20.0) == seen
    assert (over(seen, limits, 99.0), over(seen, limits, 100.0)) == (NOBODY, {"n2", "n3"})
    assert over(seen.after(86400.0).updated(absent, 86400.0), limits, 86400.0) == {"n2"}


# On real agents


@pytest.mark.slow
def test_agents_add_new_voters_and_replace_one_that_lost_its_ledger(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent", env={"POLITY_TEND": "1"}))
    n1 = nodes.nodes[0]
    n4 = nodes.add_node()
    wait_for(lambda: set(listed_voters(n1)) == {"n1", "n2", "n3", "n4"}, TIMEOUT_S, "n4 to be enrolled")
    before = listed_voters(n1)
    n4.kill()
    for file in ledger_files(n4):
        file.unlink()
    n4.start()
    wait_for(
        lambda: listed_voters(n1)["n4"] != before["n4"], TIMEOUT_S, "n4 to be enrolled with its new ledger"
    )
    assert ask(n4, "elect", "leader").code == OK


@pytest.mark.release
def test_an_absent_voter_of_three_stays_until_another_node_has_joined(cluster, tmp_path):
    config = tmp_path / "polity.toml"
    config.write_text("[voters]\nleave_grace_s = 0\n")
    nodes = cluster(3, voters="agent", env={"POLITY_TEND": "0.5", "POLITY_CONFIG": str(config)})
    n1, n2, n3 = nodes.nodes
    assert ask(n1, "found", "--expect", "3", "--min-votes", "2").code == OK
    n3.leave()
    wait_for(lambda: n1.members()["n3"] == "left", TIMEOUT_S, "n1 to see n3 leave")
    with open_session(load(environ=n1.env)) as session:
        limits = ReconcileSettings(leave_grace_s=0)
        assert not reconcile(session, limits, state_dir=str(n1.state_dir), wait=lambda seconds: False)
    n2.kill()
    n3.start()
    assert ask(n3, "elect", "leader", "--wait", "--timeout", "60").code == OK
    assert identity(n1).epoch == 1
    n2.start()
    nodes.wait_converged()
    n3.leave()
    nodes.add_node()
    wait_for(lambda: listed_voters(n1).keys() == {"n1", "n2", "n4"}, TIMEOUT_S, "n4 to replace n3")


@pytest.mark.release
def test_reconciliation_adds_no_drained_node_and_gives_up_without_a_quorum(cluster):
    nodes = bootstrapped(cluster(4, voters="agent"), "--min-votes", "2")
    n1, _, n3, n4 = nodes.nodes
    n5 = nodes.add_node()
    wait_until_voting([n5])

    def check(**limits) -> bool:
        with open_session(load(environ=n1.env)) as session:
            return reconcile(
                session, ReconcileSettings(**limits), state_dir=str(n1.state_dir), wait=lambda seconds: False
            )

    assert ask(n1, "drain", "n5").code == OK
    wait_for(lambda: len(ask(n1, "voters").data["voters"]) == 5, TIMEOUT_S, "n5 to answer")
    assert not check()
    assert ask(n1, "undrain", "n5").code == OK
    wait_for(check, TIMEOUT_S, "n5 to be enrolled")
    assert ask(n1, "voters", "remove", "n5").code == OK
    n4.leave()
    n5.kill()
    n3.kill()
    wait_for(lambda: n1.members()["n4"] == "left", TIMEOUT_S, "n1 to see n4 leave")
    assert not check(leave_grace_s=0), "a question about the drain of n4 would raise NoQuorum"


@pytest.mark.slow
def test_restarting_a_node_does_not_change_the_voter_set(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(4, voters="agent", env={"POLITY_TEND": "0.5"}))
    n1, *_, n4 = nodes.nodes
    before = listed_voters(n1)
    n4.leave()
    wait_for(
        lambda: ask(n1, "voters").data["voters"][3]["status"] == "left", TIMEOUT_S, "Serf to show n4 as left"
    )
    n4.start()
    nodes.wait_converged()
    assert ask(n1, "elect", "leader").code == OK
    assert (listed_voters(n1), ask(n1, "voters").data["epoch"]) == (before, 1)


@pytest.mark.release
@pytest.mark.alone
def test_without_agents_commands_keep_the_voters_in_line_with_the_cluster(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    config = tmp_path / "polity.toml"
    config.write_text("[voters]\nleave_grace_s = 5\n")
    nodes = bootstrapped(cluster(6, voters="hook", env={"POLITY_TEND": "1", "POLITY_CONFIG": str(config)}))
    n1, n2, _, n4, n5, _ = nodes.nodes
    before = identity(n4).voter.hex()  # a command would start a check, and put off the next by a minute
    n5.leave()
    wait_for(lambda: n2.members()["n5"] == "left", TIMEOUT_S, "n2 to see n5 leave")
    n4.kill()
    for file in n4.state_dir.iterdir():
        file.unlink()
    n4.start()
    n1.restart()
    nodes.wait_converged()
    assert "n5" not in n1.members(), "Serf has forgotten it"
    assert ask(n1, "elect", "leader").code == OK

    def is_in_line() -> bool:
        time.sleep(8)  # each question starts up to four hooks on every node
        now = listed_voters(n1)
        return now.keys() == {"n1", "n2", "n3", "n4", "n6"} and now["n4"] != before

    wait_for(is_in_line, 2 * TIMEOUT_S, "n4 to be enrolled anew, and n5 to be removed")


@pytest.mark.alone
@pytest.mark.release
@pytest.mark.parametrize("command", ["voters", "doctor"])
def test_with_hooks_listing_the_voters_adds_one_that_lost_its_ledger(cluster, command):
    nodes = cluster(3, voters="hook", env={"POLITY_TEND": "1"})
    n1, _, n3 = nodes.nodes
    assert ask(n1, "found", "--expect", "3", "--min-votes", "2").code == OK
    n3.kill()
    shutil.rmtree(n3.state_dir)
    n3.start()
    nodes.wait_converged()
    for words in (["voters", "sync", "--dry-run"], ["voters", "add", "n3", "--dry-run"], ["dissolve"]):
        assert ask(n1, *words).data["outcome"] == "planned"
    assert not [file for node in nodes.nodes for file in node.state_dir.glob("*.reconciled")]
    ask(n1, command)
    wait_for(lambda: identity(n1).epoch == 3, TIMEOUT_S, "n3 to be enrolled with its new ledger")
    assert [row["answers"] for row in ask(n1, "voters").data["voters"]] == [True] * 3

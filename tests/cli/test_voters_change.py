"""`polity voters add`, `remove`, `replace`, `rule` and `sync` change the voter set."""

import pytest

from polity_cli.devcluster import DevNode, wait_for
from tests.real.cluster.commands import (
    NO,
    OK,
    UNFIT,
    add_nodes,
    ask,
    ask_all,
    bootstrapped,
    describe,
    ledger_files,
    ok,
)
from tests.support.clusters import ClusterFactory
from tests.support.commands import answer_of, polity


def listed_voters(node: DevNode) -> dict[str, str]:
    answer = ask(node, "voters")
    assert answer.code == OK, answer
    assert answer.data["is_changing"] is False, answer
    return {row["node"]: row["voter"] for row in answer.data["voters"] if row["enrolled"]}


@pytest.mark.slow
def test_after_growing_from_three_to_five_voters_two_may_fail(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    n1, n2, n3 = nodes.nodes
    ok(ask(n1, "elect", "leader"))
    n4, n5 = add_nodes(nodes, 2)
    planned = ok(ask(n4, "voters", "add", "n4", "n5", "--dry-run")).data
    assert (planned["outcome"], planned["epoch"], planned["enrols"]) == ("planned", 1, ["n4", "n5"])
    assert (planned["before"]["quorum"], planned["after"]["population"]) == (3, 5)
    assert set(listed_voters(n1)) == {"n1", "n2", "n3"}, "a dry run changes nothing"

    changed = ok(ask(n4, "voters", "add", "n4", "n5")).data
    assert (changed["outcome"], changed["epoch"], changed["carried"]) == ("changed", 3, ["leader"])
    assert set(listed_voters(n2)) == {"n1", "n2", "n3", "n4", "n5"}
    n1.kill()
    n2.kill()
    lost = ask(n5, "elect", "leader")
    assert (lost.code, lost.data["holder"], lost.data["term"]) == (NO, "n1", 1), lost
    assert ok(ask(n4, "elect", "other")).data["votes"]["population"] == 5
    again = ok(ask(n3, "voters", "add", "n4", "n5")).data
    assert (again["outcome"], again["epoch"]) == ("unchanged", 3)


@pytest.mark.slow
def test_concurrent_changes_add_both_nodes(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    add_nodes(nodes, 2)
    answers = [*ask_all(nodes.nodes[:1], "voters", "add", "n4", "--timeout", "30")]
    answers += ask_all(nodes.nodes[1:4], "voters", "sync", "--timeout", "60")
    assert all(answer.code == OK for answer in answers), describe(answers)
    assert set(listed_voters(nodes.nodes[4])) == {"n1", "n2", "n3", "n4", "n5"}


@pytest.mark.alone
@pytest.mark.slow
def test_sync_replaces_a_voter_that_lost_its_ledger(cluster: ClusterFactory) -> None:
    nodes = cluster(3, voters="hook")
    ok(ask(nodes.nodes[0], "found", "--min-votes", "2"))
    n1, n2, n3 = nodes.nodes
    before = listed_voters(n1)
    ok(ask(n3, "elect", "leader"))
    n3.kill()
    for file in ledger_files(n3):
        file.unlink()
    n3.start()
    nodes.wait_converged()
    answer = ask(n2, "voters")
    rows = [row for row in answer.data["voters"] if row["node"] == "n3"]
    assert [row["enrolled"] for row in rows] == [True, False], answer
    assert "the ledger has been replaced" in answer.data["hint"]
    changed = ok(ask(n2, "voters", "sync")).data
    assert (changed["enrols"], changed["strikes"]) == (["n3"], ["n3"])
    after = listed_voters(n1)
    assert after["n3"] != before["n3"]
    assert {name: after[name] for name in ("n1", "n2")} == {name: before[name] for name in ("n1", "n2")}
    assert ask(n1, "elect", "leader").data["holder"] == "n3", "the node keeps its role"


@pytest.mark.release
def test_sync_removes_nodes_that_left_and_keeps_failed_ones(cluster: ClusterFactory) -> None:
    nodes = cluster(5, voters="agent")
    ok(ask(nodes.nodes[0], "found", "--min-votes", "2"))
    n1, n2, _, n4, n5 = nodes.nodes
    n4.leave()
    n5.kill()

    def status() -> dict[str, str]:
        return {row["node"]: row["status"] for row in ask(n1, "voters").data["voters"]}

    wait_for(lambda: (status()["n4"], status()["n5"]) == ("left", "failed"), 30, "Serf to notice")
    changed = ok(ask(n2, "voters", "sync")).data
    assert (changed["enrols"], changed["strikes"]) == ([], ["n4"])
    assert set(listed_voters(n1)) == {"n1", "n2", "n3", "n5"}
    ok(ask(n1, "voters", "remove", "n5"))
    assert set(listed_voters(n2)) == {"n1", "n2", "n3"}


@pytest.mark.release
def test_a_change_that_would_lose_the_quorum_is_refused(cluster: ClusterFactory) -> None:
    nodes = cluster(3, voters="agent")
    n1, n2, n3 = nodes.nodes
    ok(ask(n1, "found", "--min-votes", "2"))
    n3.kill_voter()
    refused = ask(n1, "voters", "rule", "--min-votes", "3")
    assert refused.code == UNFIT, refused
    assert "3 voters, of which 2 are reachable" in refused.data["error"]
    refused = ask(n1, "voters", "remove", "n2")
    assert refused.code == UNFIT, refused
    assert ask(n1, "voters", "remove", "n9").code == 2
    assert ask(n1, "voters", "add", "n9").code == 2
    unsafe = ask(n1, "voters", "remove", "n1", "n2")
    assert unsafe.code == 2, unsafe
    assert set(listed_voters(n2)) == {"n1", "n2", "n3"}
    ok(ask(n1, "voters", "remove", "n3"))
    assert ok(ask(n1, "voters", "rule", "--min-votes", "1")).data["after"]["quorum"] == 2
    assert ok(ask(n2, "elect", "leader")).data["votes"]["population"] == 2


@pytest.mark.slow
@pytest.mark.parametrize("words", [("add", "n4"), ("remove", "n4"), ("replace", "n3", "n4"), ("sync",)])
def test_changes_need_an_agent(words: tuple[str, ...]) -> None:
    done = polity("voters", *words, "--json")
    assert done.returncode == 7
    assert answer_of(done)["command"] == f"voters {words[0]}"

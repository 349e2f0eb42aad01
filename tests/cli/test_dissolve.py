"""`polity dissolve` on real agents: merging two clusters that were bootstrapped separately."""

import json
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli.core.voter.ledger import Ledger
from polity_cli.devcluster import DevCluster, wait_for
from tests.real.cluster.commands import NO, OK, UNFIT, ask, bootstrapped, ledger_of
from tests.support.clusters import ClusterFactory
from tests.support.shapes import mismatches

USAGE = 2


def meet(left: DevCluster, right: DevCluster) -> None:
    """Joins two clusters."""
    # Join every node: Serf can lose the gossip of a single join, and repairs that after half a minute.
    for node in left.nodes:
        node.join([other.bind_addr for other in right.nodes])
    everybody = [*left.nodes, *right.nodes]
    wait_for(lambda: all(len(node.members()) == 6 for node in everybody), 30, "the clusters to join")


@pytest.mark.slow
def test_dissolving_a_cluster_lists_its_roles_and_frees_its_voters(cluster: ClusterFactory) -> None:
    left = bootstrapped(cluster(3, voters="agent", name_prefix="left"))
    right = bootstrapped(cluster(3, voters="agent", name_prefix="right"))
    assert ask(left["left1"], "elect", "leader").code == OK
    assert ask(right["right2"], "elect", "leader").code == OK
    assert ask(right["right2"], "recall", "leader").code == OK
    assert ask(right["right3"], "elect", "leader").data["term"] == 3
    ids = {side: ask(side.nodes[0], "voters").data["polity"] for side in (left, right)}
    meet(left, right)

    def are_named(text: str) -> bool:
        sides = f"left1, left2, left3 in {ids[left]}", f"right1, right2, right3 in {ids[right]}"
        return all(side in text for side in sides)

    def met() -> str:
        answer = ask(left["left1"], "voters")
        assert answer.code == UNFIT, answer
        assert "`polity dissolve`" in answer.data["hint"]
        return str(answer.data["error"])

    def doctor() -> str:
        findings = {f["check"]: f for f in ask(left["left2"], "doctor").data["findings"]}
        assert findings["polities"]["level"] == "FAIL"
        return str(findings["polities"]["text"])

    # On a busy machine some voters answer too late for the first list.
    wait_for(lambda: are_named(met()), 40, "all of both polities to be named")
    wait_for(lambda: are_named(doctor()), 40, "the doctor to name all of both polities")

    before = ledger_of(right["right1"]).parent
    names = {path.name for path in before.iterdir()}

    def plan() -> tuple[object, ...]:
        planned = ask(right["right1"], "dissolve")
        assert (planned.code, planned.data["outcome"]) == (USAGE, "planned"), planned
        return planned.data["roles"], planned.data["same"], planned.data["others"]

    listed_roles = [{"role": "leader", "holder": "right3", "term": 3, "source": "quorum"}]
    everybody = [f"right{n}" for n in (1, 2, 3)], [f"left{n}" for n in (1, 2, 3)]
    named = listed_roles, *everybody
    wait_for(lambda: plan() == named, 40, "all of both polities to be named", seen=lambda: str(plan()))
    assert {path.name for path in before.iterdir() if ".dissolved-" in path.name} == set(), names

    old = {}
    for node in right.nodes:
        done = ask(node, "dissolve", "--yes")
        assert (done.code, done.data["outcome"]) == (OK, "dissolved"), done
        assert mismatches(done.data) == []
        assert [(r["role"], r["holder"], r["term"]) for r in done.data["roles"]] == [("leader", "right3", 3)]
        listed = json.loads(Path(done.data["list"]).read_text())
        assert (listed["polity"], listed["roles"]) == (ids[right], done.data["roles"])
        kept = Ledger.open_existing(done.data["ledger"], node.name)
        assert kept is not None
        with closing(kept):
            assert kept.me().polity.hex() == ids[right]
            assert kept.register("leader").promised.round > 0
            old[node.name] = kept.me().voter.hex()
        again = ask(node, "dissolve", "--yes")
        assert (again.code, again.data["outcome"]) == (OK, "nothing_to_do"), again
        if node is not right.nodes[-1]:
            # While both polities exist, a new voter joins neither by accident.
            assert ask(node, "who", "leader").code == UNFIT
            assert ask(node, "dissolve").data["outcome"] == "nothing_to_do"

    # Without a restart, a new voter without a polity answers there now.
    def foreign_nodes() -> set[str]:
        rows = ask(left["left1"], "voters").data["voters"]
        return {row["node"] for row in rows if row["answers"] and not row["enrolled"]}

    wait_for(lambda: foreign_nodes() == set(old), 20, "the new voters to answer")
    synced = ask(left["left1"], "voters", "sync")
    assert synced.code == OK, synced
    assert synced.data["enrols"] == ["right1", "right2", "right3"], synced
    answer = ask(right["right1"], "voters")
    assert (answer.code, answer.data["polity"], answer.data["population"]) == (OK, ids[left], 6), answer
    now = {row["node"]: row["voter"] for row in answer.data["voters"]}
    assert all(now[name] != voter for name, voter in old.items())
    lost = ask(right["right3"], "elect", "leader")
    assert (lost.code, lost.data["holder"], lost.data["term"]) == (NO, "left1", 1), lost
    assert ask(right["right3"], "elect", "other").code == OK


@pytest.mark.slow
def test_a_cluster_without_a_quorum_can_be_dissolved(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    n1, n2, n3 = nodes.nodes
    assert ask(n1, "elect", "leader").code == OK
    assert ask(n1, "who", "leader").code == OK
    n2.kill()
    n3.kill()
    shown = ask(n1, "dissolve", "--timeout", "5")
    assert shown.code == USAGE, shown
    assert shown.data["roles"] == [{"role": "leader", "holder": "n1", "term": 1, "source": "ledger"}]
    assert "gives up your only cluster and all its roles" in shown.data["hint"], shown

"""Agents enrol and remove voters by themselves. With hooks alone, commands start that."""

from __future__ import annotations

import json
import shutil
import time
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli.devcluster import DevNode, wait_for
from polity_cli.voter.ledger import Ledger
from tests.cluster.commands import OK, ask, founded, ledger_files, ledger_of
from tests.support.clusters import ClusterFactory

PATIENCE_S = 60


def enrolled(node: DevNode) -> dict[str, str]:
    answer = ask(node, "voters")
    assert answer.code == OK, answer
    return {row["node"]: row["voter"] for row in answer.data["voters"] if row["enrolled"]}


def test_agents_enrol_new_voters_and_replace_one_that_lost_its_ledger(cluster: ClusterFactory) -> None:
    nodes = founded(cluster(3, voters="agent", env={"POLITY_TEND": "1"}))
    n1 = nodes.nodes[0]
    n4 = nodes.add_node()
    wait_for(lambda: set(enrolled(n1)) == {"n1", "n2", "n3", "n4"}, PATIENCE_S, "n4 to be enrolled")
    before = enrolled(n1)
    n4.kill()
    for file in ledger_files(n4):
        file.unlink()
    n4.start()
    wait_for(lambda: enrolled(n1)["n4"] != before["n4"], PATIENCE_S, "n4 to be enrolled with its new ledger")
    assert ask(n4, "elect", "leader").code == OK


@pytest.mark.slow
def test_agents_remove_a_node_that_left_but_not_a_failed_one_though_serf_forgets_both(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    config = tmp_path / "polity.toml"
    config.write_text("[voters]\nleave_grace_s = 22\n")
    # Serf looks every 15 s for nodes that it can forget.
    forgets = {"tombstone_timeout": "4s", "reconnect_timeout": "4s"}
    env = {"POLITY_TEND": "1", "POLITY_CONFIG": str(config)}
    nodes = founded(cluster(5, voters="agent", env=env, serf_config=forgets))
    n1, _, _, n4, n5 = nodes.nodes
    n5.kill()
    n4.leave()
    wait_for(lambda: not {"n4", "n5"} & n1.members().keys(), PATIENCE_S, "Serf to forget n4 and n5")
    wait_for(lambda: "n4" not in enrolled(n1), PATIENCE_S, "n4 to be removed")
    assert set(enrolled(n1)) == {"n1", "n2", "n3", "n5"}


@pytest.mark.slow
def test_restarting_a_node_does_not_change_the_electorate(cluster: ClusterFactory) -> None:
    nodes = founded(cluster(4, voters="agent", env={"POLITY_TEND": "0.5"}))
    n1, *_, n4 = nodes.nodes
    before = enrolled(n1)
    n4.leave()
    wait_for(
        lambda: ask(n1, "voters").data["voters"][3]["status"] == "left", PATIENCE_S, "Serf to show n4 as left"
    )
    n4.start()
    nodes.wait_converged()
    assert ask(n1, "elect", "leader").code == OK
    assert (enrolled(n1), ask(n1, "voters").data["epoch"]) == (before, 1)


@pytest.mark.slow
def test_without_agents_commands_keep_the_voters_in_line_with_the_cluster(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    config = tmp_path / "polity.toml"
    config.write_text("[voters]\nleave_grace_s = 5\n")
    nodes = founded(cluster(5, voters="hook", env={"POLITY_TEND": "1", "POLITY_CONFIG": str(config)}))
    n1, n2, _, n4, n5 = nodes.nodes
    before = enrolled(n1)
    n5.leave()
    wait_for(lambda: n2.members()["n5"] == "left", PATIENCE_S, "n2 to see n5 leave")
    n4.kill()
    for file in n4.state_dir.iterdir():
        file.unlink()
    n4.start()
    n1.restart()
    nodes.wait_converged()
    assert "n5" not in n1.members(), "Serf has forgotten it"
    assert ask(n1, "elect", "leader").code == OK

    def is_in_line() -> bool:
        time.sleep(4)  # each question starts a hook on every node
        now = enrolled(n1)
        return now.keys() == {"n1", "n2", "n3", "n4"} and now["n4"] != before["n4"]

    wait_for(is_in_line, 2 * PATIENCE_S, "n4 to be enrolled anew, and n5 to be removed")


@pytest.mark.slow
def test_hooks_remember_who_left_when_every_serf_has_forgotten(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    config = tmp_path / "polity.toml"
    config.write_text("[voters]\nleave_grace_s = 0\n")
    nodes = cluster(5, voters="none", env={"POLITY_TEND": "1", "POLITY_CONFIG": str(config)})
    n1, n2, n3, n4, n5 = nodes.nodes

    def restart(*some: DevNode) -> None:
        for node in some:
            node.kill()
        for node in some:
            node.start()
        nodes.wait_converged()

    def wait_for_marks(count: int, *some: DevNode) -> None:
        def are_there() -> bool:
            return all(len(list(node.state_dir.glob("*.left"))) == count for node in some)

        wait_for(are_there, PATIENCE_S, "Serf to start the hooks")

    for node in nodes.nodes:
        file = node.folder / "serf.json"
        printed = json.loads(node.polity("serf-config").stdout)
        file.write_text(json.dumps(json.loads(file.read_text()) | printed))
    restart(*nodes.nodes)
    founded(nodes)
    n4.leave()
    wait_for_marks(1, n1)
    assert ask(n1, "voters", "sync", "--dry-run").code == OK  # so a check has recorded that too
    n5.leave()
    wait_for_marks(2, n1, n2, n3)
    # n4 comes back and fails. n1, which is the first to make changes, misses both.
    n1.kill()
    n4.start()
    wait_for_marks(1, n2, n3)
    n4.kill()
    restart(n1, n2, n3)
    assert all(node.members().keys() == {"n1", "n2", "n3"} for node in (n1, n2, n3))
    assert ask(n2, "elect", "leader", "--wait", "--timeout", "60").code == OK

    def is_removed() -> bool:
        time.sleep(2)  # each question starts a hook on every node
        return "n5" not in enrolled(n1)

    wait_for(is_removed, PATIENCE_S, "n5 to be removed")
    assert enrolled(n1).keys() == {"n1", "n2", "n3", "n4"}


@pytest.mark.slow
def test_an_agent_that_missed_the_return_of_a_node_does_not_remove_it(cluster, tmp_path):
    config = tmp_path / "polity.toml"
    config.write_text("[voters]\nleave_grace_s = 15\n")
    nodes = founded(cluster(5, voters="agent", env={"POLITY_TEND": "0.5", "POLITY_CONFIG": str(config)}))
    n1, n2, n3, n4, n5 = nodes.nodes
    n4.leave()
    absences = n1.state_dir / "polity@n1.absences"
    wait_for(lambda: absences.exists() and "left" in absences.read_text(), PATIENCE_S, "n1 to see n4 leave")
    n1.kill()
    n4.start()
    wait_for(lambda: {n.members()["n4"] for n in (n2, n3, n5)} == {"alive"}, PATIENCE_S, "n4 to be back")
    n4.kill()
    wait_for(lambda: {n.members()["n4"] for n in (n2, n3, n5)} == {"failed"}, PATIENCE_S, "n4 to fail")
    n1.start()
    nodes.wait_converged()
    assert "n4" not in n1.members()
    n5.leave()  # its time is over later than that of n4 would be
    wait_for(lambda: "n5" not in enrolled(n2), PATIENCE_S, "n5 to be removed")
    assert enrolled(n2).keys() == {"n1", "n2", "n3", "n4"}


@pytest.mark.parametrize("command", ["voters", pytest.param("doctor", marks=pytest.mark.slow)])
def test_with_hooks_a_look_at_the_voters_enrols_one_that_lost_its_ledger(cluster, command):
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

    def is_enrolled():
        """Reads the ledger, because a command would start a check too."""
        with closing(Ledger.open(str(ledger_of(n1)), "n1")) as ledger:
            return ledger.me().epoch == 3

    wait_for(is_enrolled, PATIENCE_S, "n3 to be enrolled with its new ledger")
    assert [row["answers"] for row in ask(n1, "voters").data["voters"]] == [True] * 3

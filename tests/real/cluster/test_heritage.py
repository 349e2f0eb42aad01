"""Failures that were measured with the package of 2014 and that only real agents can rule out."""

import os
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import (
    NO,
    NO_QUORUM,
    OK,
    UNKNOWN,
    Answer,
    ask,
    ask_all,
    bootstrapped,
    describe,
    wait_until_all_know,
    wait_until_gossiped,
)
from tests.support.clusters import ClusterFactory, wait_until_voting


def quick(answer: Answer) -> bool:
    """Whether a silent voter cost no extra round trip. The package of 2014 waited 15 s for it."""
    return bool(answer.data["round_trips"] <= 2 and answer.data["seconds"] < 5)


@pytest.mark.slow
def test_new_nodes_elect_no_second_leader(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    assert ask(nodes["n1"], "elect", "leader").code == OK
    # Otherwise messages of the bootstrap that are still gossiped could reach the new nodes.
    wait_until_gossiped(nodes)
    new_nodes = [nodes.add_node() for _ in range(4)]
    nodes.wait_converged()
    wait_until_voting(new_nodes)  # a voter that misses the first election does not learn of the polity

    answers = ask_all(new_nodes, "elect", "leader")
    reported = {(answer.code, answer.data["holder"], answer.data["term"]) for answer in answers}
    assert reported == {(NO, "n1", 1)}, describe(answers)
    rows = ask(new_nodes[0], "voters").data["voters"]
    assert {row["node"] for row in rows if row["enrolled"]} == {"n1", "n2", "n3"}

    for node in nodes.nodes[:3]:
        node.kill()
    # The new nodes are most of the cluster and all that is left of it, but no voters.
    answers = ask_all(new_nodes, "elect", "other", "--timeout", "3")
    assert {answer.code for answer in answers} <= {NO_QUORUM, UNKNOWN}, describe(answers)
    answers = ask_all(new_nodes, "found")
    assert {answer.data["population"] for answer in answers} == {3}, describe(answers)


@pytest.mark.slow
def test_serf_members_that_run_no_voter_do_not_count_towards_the_quorum(cluster: ClusterFactory) -> None:
    nodes = cluster(3, voters="agent")
    foreign_nodes = [nodes.add_node(voters="none") for _ in range(4)]
    nodes.wait_converged()
    answer = ask(nodes["n1"], "found", "--min-votes", "2")
    assert (answer.code, answer.data["population"], answer.data["quorum"]) == (OK, 3, 2), answer

    assert ask(nodes["n1"], "elect", "leader").code == OK
    nodes["n3"].kill()
    for foreign_node in foreign_nodes:
        foreign_node.kill()
    assert ask(nodes["n2"], "elect", "leader").code == NO
    assert ask(nodes["n2"], "recall", "leader").code == OK


@pytest.mark.slow
@pytest.mark.parametrize("silent", ["voter", pytest.param("node", marks=pytest.mark.slow)])
def test_one_unresponsive_voter_causes_no_delay(cluster: ClusterFactory, silent: str) -> None:
    nodes = bootstrapped(cluster(5, voters="agent"))
    assert ask(nodes["n1"], "elect", "before").code == OK
    wait_until_all_know(nodes, "before", 1)
    if silent == "voter":
        nodes["n5"].pause_voter()
    else:
        nodes["n5"].pause()
    for command, code in ((["elect", "leader"], OK), (["recall", "leader"], OK), (["elect", "leader"], OK)):
        answer = ask(nodes["n1"], *command)
        assert answer.code == code, answer
        assert quick(answer), answer
    assert ask(nodes["n2"], "elect", "leader").code == NO


@pytest.mark.release
@pytest.mark.parametrize("blip", ["paused", "killed"])
def test_an_agent_without_serf_uses_no_cpu(cluster: ClusterFactory, blip: str) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    node = nodes["n1"]
    pid = node.voter_pid
    assert pid is not None
    used_s = cpu_s(pid)
    if blip == "paused":
        node.pause_serf()
    else:
        node.kill_serf()
    wait_for(lambda: nodes["n2"].members()["n1"] == "failed", 30, "the other nodes to see it failed")
    nodes.heal()
    assert ask(node, "elect", "leader").code == OK
    assert node.voter_pid == pid
    # Serf takes some seconds to see a node failed. A busy loop would use most of them.
    assert cpu_s(pid) - used_s < 0.5


def cpu_s(pid: int) -> float:
    """Seconds of processor time that a process has used."""
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

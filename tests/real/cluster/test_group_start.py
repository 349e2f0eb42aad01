"""Agents that start together form one cluster, without all connecting to one another."""

from dataclasses import replace

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.autoscaling import CRON_LINE, record_of, voters_of
from tests.real.cluster.commands import NO, OK, ask_all, describe
from tests.real.cluster.group_start import (
    CONNECTIONS_PER_NODE,
    SERF_ONLY,
    TIMEOUT_S,
    ConnectionCounter,
    start_agents,
    wait_until_trimmed,
)
from tests.support.releases import LATEST, exported, use

pytestmark = [pytest.mark.slow, pytest.mark.alone]


def wait_until_listening(nodes):
    for node in nodes:
        wait_for(
            lambda node=node: "listening" in node.voter_log.read_text(), TIMEOUT_S, f"{node.name}'s port"
        )


def sees_an_agent(node):
    with node.serf() as serf:
        return bool(serf.members_filtered(tags={"polity-auto": ".+"}))


def check_one_winner(nodes):
    answers = ask_all(nodes, *CRON_LINE, "--timeout", "120", timeout_s=TIMEOUT_S)
    assert sorted(answer.code for answer in answers) == [OK] + [NO] * (len(nodes) - 1), describe(answers)


def check_cluster(nodes, connections, constant=0):
    print(f"{len(nodes)} nodes had up to {connections.peak} connections")
    assert len({record_of(node).polity for node in nodes}) == 1
    assert len(nodes) < connections.peak <= CONNECTIONS_PER_NODE * len(nodes) + constant


@pytest.mark.parametrize("size", [16, pytest.param(36, marks=pytest.mark.release)])
def test_a_cron_line_fires_while_all_agents_start(cluster, size):
    nodes = cluster(size, **SERF_ONLY).nodes
    with ConnectionCounter(nodes) as connections:
        start_agents(nodes, size // 2 + 1)
        check_one_winner(nodes)
        wait_until_trimmed(nodes)
    # A candidate may need all 12: five to the voters, five from them, and two for the voter list.
    # In addition, each voter copies the logs from eight nodes.
    check_cluster(nodes, connections, constant=5 * 8)


@pytest.mark.release
@pytest.mark.parametrize("expect", [3, 11])
def test_agents_start_in_batches_of_five(cluster, expect):
    nodes = cluster(20, **SERF_ONLY).nodes
    with ConnectionCounter(nodes) as connections:
        for first in range(0, len(nodes), 5):
            start_agents(nodes[first : first + 5], expect)
            wait_until_listening(nodes[first : first + 5])
        wait_until_trimmed(nodes)
        check_one_winner(nodes)
    check_cluster(nodes, connections)


@pytest.mark.release
def test_a_group_grows_from_5_to_36_nodes_at_once(cluster):
    nodes = cluster(36, **SERF_ONLY).nodes
    start_agents(nodes[:5], 3)
    wait_until_trimmed(nodes[:5])
    with ConnectionCounter(nodes) as connections:
        start_agents(nodes[5:], 3)
        wait_until_listening(nodes)
        check_one_winner(nodes)
        wait_until_trimmed(nodes)
    check_cluster(nodes, connections)


@pytest.mark.release
@pytest.mark.parametrize("fault", ["kill_voter", "pause_voter"])
def test_another_agent_trims_the_list_if_the_first_one_fails(cluster, fault):
    first, *others = nodes = cluster(16, **SERF_ONLY).nodes
    first.settings = replace(first.settings, env={"POLITY_TEND": "0"})  # or it might finish before the fault
    start_agents([first], len(nodes))
    # Gossip can miss a node, which would then take the first one for a permanent voter, and keep it.
    wait_for(lambda: all(map(sees_an_agent, others)), TIMEOUT_S, "the first agent's tags")
    with ConnectionCounter(nodes) as connections:
        start_agents(others, len(nodes))
        wait_for(lambda: all(map(record_of, nodes)), TIMEOUT_S, "the bootstrap")
        getattr(first, fault)()
        wait_until_trimmed(others)
    assert first.name not in voters_of(others[0])
    check_cluster(others, connections)
    check_one_winner(others)


@pytest.mark.parametrize("first_old", [pytest.param(0, marks=pytest.mark.release), 1])
def test_every_third_agent_runs_the_latest_release(cluster, tmp_path, first_old):
    nodes = cluster(10, **SERF_ONLY).nodes
    release = exported(LATEST, tmp_path)
    for node in nodes[first_old::3]:
        use(node, release)
    start_agents(nodes, len(nodes))
    wait_until_trimmed(nodes)
    assert len({record_of(node).polity for node in nodes}) == 1
    check_one_winner(nodes)

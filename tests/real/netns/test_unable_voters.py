"""A network fault that leaves a voter able to vote does not cost it its place."""

import time
from dataclasses import replace

import pytest

from polity_cli.core.config.direct import DEFAULT_PORT
from tests.real.cluster.autoscaling import record_of, wait_for_agents, wait_for_voters
from tests.real.cluster.commands import ask, ok
from tests.real.cluster.unable_voters import (
    IMPATIENT_AGENT,
    impatient_options,
    logs_of,
    query_count,
    wait_for_log,
)
from tests.real.netns.cluster import NetCluster

pytestmark = [pytest.mark.slow, pytest.mark.release, pytest.mark.timeout(400)]


@pytest.fixture
def group(networks, tmp_path):
    with NetCluster(4, first=0, voters="non-voter", env=impatient_options(tmp_path)["env"]) as made:
        for node in made.nodes:
            node.settings = replace(node.settings, agent_command=IMPATIENT_AGENT)
        for node in made.nodes[:3]:
            node.start()
        wait_for_agents(made)
        ok(ask(made["n1"], "found", "--expect", "3", "--wait"))
        made["n4"].start()
        wait_for_voters(made["n4"], "n1 n2 n3")
        wait_for_agents(made, "[0-9a-f]{8}")
        yield made


def test_one_broken_link_moves_no_vote(group):
    n1 = group["n1"]
    group.block_port(DEFAULT_PORT, ["n1"], ["n3"])
    group.block_udp()  # or other nodes would relay the queries
    wait_for_log([n1], "n3 has been unable to vote")
    time.sleep(30)
    assert record_of(n1).epoch == 1
    group["n3"].kill_voter()
    wait_for_voters(n1, "n1 n2 n4")


def test_a_blocked_port_moves_no_vote_and_causes_few_queries(group):
    n1 = group["n1"]
    group.block_port(DEFAULT_PORT, ["n1", "n2", "n4"], ["n3"])
    time.sleep(30)
    queries = query_count(n1)
    time.sleep(20)
    assert (query_count(n1), record_of(n1).epoch) == (queries, 1)
    assert "unable to vote" not in logs_of(group.nodes)

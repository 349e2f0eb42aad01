"""Agents react to changed tags without waiting for a regular check."""

import pytest

from tests.real.cluster.autoscaling import OPTIONS, wait_for_agents, wait_for_voters
from tests.real.cluster.commands import OK, ask


@pytest.mark.slow
def test_a_new_agent_gets_a_vote_and_dropped_tags_are_restored(cluster):
    nodes = cluster(3, **OPTIONS | {"env": {"POLITY_TEND": "3600"}})
    wait_for_agents(nodes)
    assert ask(nodes["n1"], "elect", "web").code == OK
    nodes.add_node()
    new = nodes.add_node()
    wait_for_voters(nodes["n1"], "n1 n2 n3 n4 n5")
    for _ in range(2):
        with new.serf() as serf:
            serf.tags(delete=["polity", "polity-auto", "polity-direct"])
        wait_for_agents(nodes)

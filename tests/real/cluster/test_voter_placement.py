"""Real agents spread their votes over zones, and never let the quorum depend on a node needlessly."""

import os
import signal
from dataclasses import replace

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.autoscaling import (
    AGENT,
    OPTIONS,
    TIMEOUT_S,
    record_of,
    voters_of,
    wait_for_agents,
    wait_for_voters,
)
from tests.real.cluster.commands import ask, ok

pytestmark = pytest.mark.slow


def start_group(cluster, size, **env):
    made = cluster(size, **OPTIONS | {"env": {"POLITY_TEND": "2", **env}})
    wait_for_agents(made)
    ok(ask(made["n1"], "found", "--expect", str(size)))
    ok(ask(made["n1"], "elect", "report"))
    return made


def start_in_one_zone(cluster, tmp_path):
    """Start three voters, which get their zone from a reload."""
    config = tmp_path / "polity.toml"
    config.write_text("[voters]\nmax_voters = 3")
    made = start_group(cluster, 3, POLITY_CONFIG=str(config))
    config.write_text('zone = "a"\n[voters]\nmax_voters = 3')
    for node in made.nodes:
        os.kill(node.voter_pid, signal.SIGHUP)
    expected = [{"zone": "a", "voters": ["n1", "n2", "n3"], "spares": []}]
    wait_for(lambda: ask(made["n1"], "voters").data["zones"] == expected, TIMEOUT_S, "the zones")
    return made


def add_in_zone(made, zone):
    made.settings = replace(made.settings, agent_command=(*AGENT, "--zone", zone))
    return made.add_node()


def test_votes_move_to_new_zones_and_the_first_zone_may_then_fail(cluster, tmp_path):
    made = start_in_one_zone(cluster, tmp_path)
    n1, n2, n3 = made.nodes
    assert "losing zone a would end the quorum" in n1.polity("doctor").stdout
    ok(ask(n3, "drain"))
    n4 = add_in_zone(made, "b")
    add_in_zone(made, "c")
    wait_for_voters(n4, "n3 n4 n5")
    table = n4.polity("voters").stdout
    assert "n5 (c)" in table
    assert "2 spares: n1 (a), n2 (a)" in table
    for node in n1, n2, n3:
        node.kill()
    assert ask(n4, "who", "report", "--wait", "--timeout", "60").data["holder"] == "n1"


def test_a_group_of_one_moves_its_vote_grows_to_three_and_shrinks_again(cluster):
    made = start_group(cluster, 1)
    n1, n2 = made["n1"], made.add_node()
    wait_for_voters(n2, "n1")
    wait_for_agents(made)
    assert ask(n1, "voters", "sync").data["outcome"] == "unchanged"
    ok(ask(n1, "leave"))
    n1.kill()
    assert ask(n2, "elect", "report").data["term"] > 1
    assert (voters_of(n2), record_of(n2).epoch) == ({"n2"}, 3)

    n3, n4 = made.add_node(), made.add_node()
    wait_for_voters(n3, "n2 n3 n4")
    ok(ask(n2, "leave", "--timeout", "8"))
    n2.kill()
    ok(ask(n4, "elect", "report"))
    assert (voters_of(n3), record_of(n3).epoch) == ({"n3"}, 7), "each step is a single change"
    ok(ask(n3, "voters", "add", "n4"))
    assert voters_of(n3) == {"n3", "n4"}

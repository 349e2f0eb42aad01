"""Agents that reach each other directly: whatever is lost, one of five candidates wins."""

import json
import time

import pytest

from polity_cli.core.config.direct import DEFAULT_PORT
from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import NO, OK, SERF, UNKNOWN, bootstrapped, describe
from tests.real.netns.cluster import NetCluster
from tests.support.clusters import wait_until_voting

ALL = ("n1", "n2", "n3", "n4", "n5")
FAULTS = {
    "all ports are closed": lambda it: it.cluster.block_port(DEFAULT_PORT, ALL, ALL),
    "queries are lost": lambda it: it.cluster.block_udp(),
    "a voter was killed a moment ago": lambda it: it.hit("kill", "n5"),
}
MORE_FAULTS = {
    "ports are closed one way": lambda it: it.cluster.block_port(
        DEFAULT_PORT, ("n1", "n2"), ("n3", "n4", "n5")
    ),
    "a fifth of the packets is lost": lambda it: it.cluster.loss(20),
}


def finding(it, node):
    """What `polity doctor` says of the direct connections of a node."""
    found = json.loads(it.cluster[node].polity("doctor", "--json").stdout)["findings"]
    return next(entry for entry in found if entry["check"] == "direct")


def connected(field, *asking):
    """Return five nodes, once the `asking` nodes (by default n1) reach all others directly."""
    it = field(5)
    for node in asking or ("n1",):
        wait_for(
            lambda node=node: "n1, n2, n3, n4, n5 can be reached" in finding(it, node)["text"],
            90,
            f"direct connections of {node}",
        )
    return it


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault", [*FAULTS, *(pytest.param(f, marks=pytest.mark.release) for f in MORE_FAULTS)]
)
def test_one_of_five_candidates_wins(field, fault):
    it = connected(field)
    role = it.role()
    (FAULTS | MORE_FAULTS)[fault](it)
    candidates = [node.name for node in it.cluster.running]
    answers = it.ask_each(candidates, "elect", role)
    assert all(answer.code in (OK, NO, UNKNOWN) for answer in answers), describe(answers)
    named = {answer.data["holder"] for answer in answers if answer.code != UNKNOWN}
    it.cluster.remove_faults()
    holder, term = it.agree(role, nodes=it.cluster.running)
    assert (named, term) == ({holder}, 1), describe(answers)


@pytest.mark.slow
def test_doctor_reports_the_port_that_a_firewall_blocks(field):
    it = field(5)
    it.cluster.block_port(DEFAULT_PORT, ALL, ("n5",))
    blocked = wait_for(lambda: (found := finding(it, "n1"))["level"] == "warn" and found, 60, "a warning")
    assert "n5 only through Serf" in blocked["text"]
    assert str(DEFAULT_PORT) in blocked["advice"]


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["kill_serf", pytest.param("pause_serf", marks=pytest.mark.release)])
def test_a_voter_needs_no_serf_to_answer(field, verb):
    it = connected(field, "n1", "n2")
    role = it.role()
    it.hit(verb, "n3", "n4", "n5")
    assert it.ask("n1", "elect", role).code == OK
    assert it.ask("n2", "recall", role).code == OK
    assert it.ask("n5", "elect", role).code == SERF, "a command needs Serf to know the cluster"
    it.cluster.heal()
    assert it.agree(role) == (None, 2)


@pytest.mark.slow
def test_a_watcher_behind_a_blocked_port_is_notified_through_serf(field):
    it = connected(field)
    role = it.role()
    assert it.ask("n1", "elect", role).code == OK
    with it.cluster["n5"].popen("watch", role, "--every", "600") as watcher:
        assert "n1" in watcher.stdout.readline()
        it.cluster.block_port(DEFAULT_PORT, ALL, ("n5",))
        assert it.ask("n1", "transfer", role, "--to", "n2").code == OK
        assert "n2" in watcher.stdout.readline()


@pytest.mark.release
def test_connections_survive_a_firewall_that_forgets_idle_ones(networks):
    rules = "table inet idle { chain input { type filter hook input priority 0; ct state invalid drop; }; }"
    settings = [f"net.netfilter.nf_conntrack_tcp_{name}" for name in ("loose=0", "timeout_established=90")]
    with NetCluster(3, voters="agent") as nodes:
        wait_until_voting(nodes.nodes)
        n1 = bootstrapped(nodes, "--min-votes", "2")["n1"]
        n1.kill_voter()
        nodes.spaces["n1"].run("nft", "-f", "-", text=rules)
        nodes.spaces["n1"].run("sysctl", *settings)
        n1.start_voter()
        wait_for(lambda: n1.polity("voters", "--ready").returncode == OK, 60, "direct connections")
        time.sleep(110)
        queries = n1.serf_log.read_text().count("query: polity")
        nodes.block_udp()
        assert n1.polity("elect", "job").returncode == OK
        assert n1.serf_log.read_text().count("query: polity") == queries

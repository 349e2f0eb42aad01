"""Agents without the voters' tag, beside three voters."""

import json
import subprocess

import pytest

from polity_cli.core.client.local import voter_nodes
from polity_cli.core.consensus import messages as m
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.core.wire import codec
from polity_cli.devcluster import wait_for
from polity_cli.serf.types import Response
from tests.real.cluster.commands import ask, bootstrapped
from tests.support.clusters import wait_until_voting
from tests.support.releases import LATEST, exported, install, replace_agent, use

pytestmark = pytest.mark.slow
VOTERS = {"n1", "n2", "n3"}


def known_voters(node):
    return voter_nodes(ledger_path(str(node.state_dir), "polity", node.name), node.name)


def with_non_voters(cluster, count):
    nodes = bootstrapped(cluster(3, voters="agent"), "--min-votes", "2")
    others = [nodes.add_node(voters="non-voter") for _ in range(count)]
    nodes.wait_converged()
    wait_until_voting(others)
    wait_for(lambda: all(known_voters(node) == VOTERS for node in others), 60, "all to learn who votes")
    return nodes, others


def connected_to(node):
    """How many connections the node's direct port has."""
    where = f"( src {node.bind_addr.partition(':')[0]}:7374 )"
    return len(subprocess.check_output(["ss", "-Htn", "state", "established", where]).splitlines())


def test_a_non_voter_is_neither_added_nor_reported_as_a_problem(cluster):
    nodes, others = with_non_voters(cluster, 2)
    assert [connected_to(node) for node in others] == [0, 0]

    with nodes["n1"].serf() as serf:
        roll_call = codec.encode(m.Fetch(b"attempt1", b"", 0))
        records = serf.query("polity", roll_call, timeout_s=1)
        assert {record.node for record in records if isinstance(record, Response)} <= VOTERS

    assert {row["node"] for row in ask(others[0], "voters").data["voters"]} == VOTERS
    findings = json.loads(others[0].polity("doctor", "--json").stdout)["findings"]
    levels = {finding["check"]: finding["level"] for finding in findings}
    assert (levels["tag"], levels.get("record", "ok")) == ("ok", "ok")
    log = others[0].voter_log.read_text()
    assert "serving as the non-voter n4" in log
    assert "voting as" not in log
    assert "cannot" not in log


def test_a_non_voter_follows_changes_and_can_become_a_voter(cluster):
    nodes, (named, tagged) = with_non_voters(cluster, 2)
    assert ask(nodes["n1"], "voters", "add", "n4").code == 0
    wait_for(lambda: known_voters(tagged) == {*VOTERS, "n4"}, 60, "n5 to learn of the change")
    findings = json.loads(named.polity("doctor", "--json").stdout)["findings"]
    assert "is on the voter list, but" in next(found["text"] for found in findings if found["check"] == "tag")

    with tagged.serf() as serf:
        serf.tags({"polity": "voter"})
    wait_for(
        lambda: ask(nodes["n1"], "voters", "sync").data["after"]["population"] == 5, 60, "n5 to be enrolled"
    )
    for node in nodes.nodes[:2]:
        node.kill()
    assert ask(nodes["n3"], "elect", "leader", "--timeout", "30").code == 0


@pytest.mark.release
def test_non_voters_and_voters_interoperate_with_the_latest_release(cluster, tmp_path):
    nodes, (old, new) = with_non_voters(cluster, 2)
    source = exported(LATEST, tmp_path)
    for node in (nodes["n1"], nodes["n2"]):
        install(node, source)
    use(old, source)
    replace_agent(old, source)
    for node in (new, old, nodes["n1"], new):
        run = node.polity("run", "job", "--wait", "--", "true")
        assert run.returncode == 0, run.stderr
    assert {row["node"] for row in ask(new, "voters").data["voters"]} == VOTERS
    assert ask(nodes["n1"], "voters", "remove", "n3").code == 0
    assert ask(nodes["n1"], "elect", "leader").code == 0
    wait_for(lambda: known_voters(new) == {"n1", "n2"}, 60, "the announcement to reveal the change")

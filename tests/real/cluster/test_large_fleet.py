"""The manual's steps start a fleet that is too large for one bootstrap, even if it is stuck already."""

import re
import shlex
from pathlib import Path

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.config.settings import load
from polity_cli.core.membership.auto_bootstrap import bootstrap_or_join
from polity_cli.doctor.finding import FAIL
from polity_cli.doctor.voter_list import check_voter_list
from polity_cli.errors import BadInput
from polity_cli.system.clock import Deadline
from tests.real.cluster.autoscaling import AGENT, OPTIONS, wait_for_agents, wait_for_voters
from tests.real.cluster.commands import ask, ask_all, ok

pytestmark = pytest.mark.slow
GUIDE = (Path(__file__).parents[3] / "docs/guides/autoscaling.md").read_text()
PROCEDURE = GUIDE.partition("## More than 255 nodes")[2].partition("\n## ")[0]


def fleet(cluster, size):
    """Start the agents as the guide does."""
    (expect,) = re.findall(r"\$ polity agent --vote --expect (\d+)", PROCEDURE)
    nodes = cluster(size, **OPTIONS | {"agent_command": (*AGENT, "--expect", expect)})
    wait_for_agents(nodes)
    return nodes


def commands_in(text):
    return [shlex.split(command) for command in re.findall(r"`polity ([^`]+)`", text)]


def test_three_nodes_create_the_cluster_and_the_others_join(cluster):
    nodes = fleet(cluster, 3)
    hint = ask(nodes["n1"], "elect", "report", "--timeout", "10").data["hint"]
    (found,) = commands_in(hint)
    assert f"$ polity {shlex.join(found)}" in PROCEDURE
    ok(ask(nodes["n1"], *found))
    newcomer = nodes.add_node()
    wait_for_voters(newcomer, "n1 n2 n3 n4")
    ok(ask(newcomer, "elect", "report"))


def test_the_hint_starts_a_fleet_that_is_stuck(cluster, monkeypatch):
    nodes = fleet(cluster, 5)
    n1, _, _, *others = nodes.nodes
    client = Client(load(rpc_addr=n1.rpc_addr, state_dir=str(n1.state_dir)))
    with monkeypatch.context() as patch, client.session() as session:
        patch.setattr("polity_cli.core.membership.bootstrap.MAX_VOTERS", 4)
        with pytest.raises(BadInput, match="5 nodes have the voter tag") as refusal:
            bootstrap_or_join(session, deadline=Deadline(30))
        (finding,) = check_voter_list(session, True, (), 5)
    assert (finding.level, finding.advice) == (FAIL, refusal.value.hint)

    leave, found, cancel = commands_in(refusal.value.hint)
    assert commands_in(PROCEDURE)[-3:] == [leave, found, cancel]
    for answer in ask_all(others, *leave):
        ok(answer)
    assert ok(ask(n1, *found)).data["population"] == 3
    for answer in ask_all(others, *cancel):
        ok(answer)
    wait_for_voters(n1, "n1 n2 n3 n4 n5")
    ok(ask(others[0], "elect", "report"))

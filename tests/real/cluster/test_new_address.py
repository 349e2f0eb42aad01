"""Nodes that return with a new address, which the others' real Serf agents ignore for a while."""

import json
from functools import partial

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.sightings import has_won_within, is_quorum_heard
from polity_cli.core.config.settings import Settings
from polity_cli.core.membership.quorum_probe import hears_quorum
from polity_cli.devcluster import wait_for
from polity_cli.system.clock import Deadline
from tests.real.cluster.autoscaling import OPTIONS, TIMEOUT_S, wait_for_agents
from tests.real.cluster.commands import NO, ask, ok

pytestmark = pytest.mark.slow


def restart_at_another_port(node):
    node.kill()
    host, port = node.bind_addr.split(":")
    node.bind_addr = f"{host}:{int(port) + 1}"
    config = node.state_dir.parent / "serf.json"
    config.write_text(json.dumps(json.loads(config.read_text()) | {"bind": node.bind_addr}))
    node.voter_log.write_text("")
    node.start()
    wait_for(lambda: "voting as" in node.voter_log.read_text(), TIMEOUT_S, f"{node.name} to vote")


def test_the_voters_know_that_a_holder_with_a_new_address_is_alive(cluster):
    # With this profile, Serf ignores the new address for longer than even a loaded machine needs.
    # The node returns before it is declared dead, so Serf's vote on the name conflict would shut it down.
    made = cluster(3, **OPTIONS, serf_config={"profile": "wan", "disable_name_resolution": True})
    n1, n2, n3 = made.nodes
    wait_for_agents(made)
    ok(ask(n1, "elect", "report", "--wait", "--timeout", "60"))
    ok(ask(n1, "voters", "--ready", "--wait", "--timeout", "60"))
    restart_at_another_port(n1)

    settings = Settings(n2.rpc_addr, None, str(n2.state_dir), "polity", None)
    with Client(settings) as client, client.session() as session:
        session.members()
        voter_list = session.voter_list()
        has_won = partial(has_won_within, session, "n1", 600, Deadline(600))
        # n3 counts as having lost its ledger, so that the quorum depends on n1's greetings.
        is_heard = partial(is_quorum_heard, session, voter_list, {"n3": b""})
        wait_for(is_heard, TIMEOUT_S, "a greeting from n1")
        wait_for(lambda: not has_won(), TIMEOUT_S, "the greeting to reach all voters")
        ok(ask(n1, "elect", "report"))
        wait_for(has_won, TIMEOUT_S, "word of the win")
    unready = ask(n1, "voters", "--ready")
    assert unready.code == NO
    assert "cannot reach n1" in unready.data["error"]

    restart_at_another_port(n3)
    with Client(settings) as client:
        wait_for(partial(hears_quorum, client, "n2", voter_list), TIMEOUT_S, "n2 to count the greetings")
    assert "rescue" not in ask(n2, "voters").data["hint"]

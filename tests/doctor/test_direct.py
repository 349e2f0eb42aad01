"""`polity doctor` on the direct connections, and on how other nodes see this one."""

from __future__ import annotations

import pytest

from polity_cli.devcluster import wait_for
from tests.cluster.commands import ask
from tests.doctor.on_nodes import TIMEOUT_S, configure, found, three_agents


@pytest.mark.slow
def test_a_node_with_another_address_is_told_that_others_call_it_failed(cluster):
    n1, _, n3 = three_agents(cluster)
    n3.kill()
    wait_for(lambda: n1.members()["n3"] == "failed", TIMEOUT_S, "n1 to see n3 fail")
    address = n3.bind_addr.partition(":")[0]
    configure(n3, f'"bind": "{address}:', f'"bind": "{address}3:')
    n3.start()
    wait_for(
        lambda: f"n1 shows it failed at {address}" in found(ask(n3, "doctor"), "status")["text"],
        TIMEOUT_S,
        "the doctor to ask the other agents",
    )
    assert "silent: n3 (failed)" in found(ask(n1, "doctor"), "quorum")["text"]


def test_a_restart_of_an_agent_is_not_taken_for_a_closed_port(cluster):
    n1, _, n3 = three_agents(cluster)

    def direct(node):
        return found(ask(node, "doctor"), "direct")["text"]

    healthy = "n1, n2, n3 can be reached directly"
    wait_for(lambda: direct(n1) == healthy, TIMEOUT_S, "direct connections")
    for asker in (n1, n3, n1):
        listened = n3.voter_log.read_text().count("listening")
        n3.kill_voter()
        n3.start_voter()
        wait_for(lambda n=listened: n3.voter_log.read_text().count("listening") > n, TIMEOUT_S, "its port")
        assert direct(asker) == healthy

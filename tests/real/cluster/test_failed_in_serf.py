"""`strike_failed_after_s` removes a voter only if its real agent is silent too."""

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.config.settings import ReconcileSettings, load
from polity_cli.core.membership.reconcile import reconcile
from tests.real.cluster.autoscaling import voters_of
from tests.real.cluster.commands import ask, ok

pytestmark = pytest.mark.slow
CHECKS = 15
"""A roll call ends with the last live voter's answer, and another voter may be quicker by chance."""


def test_a_voter_that_serf_shows_as_failed_stays_until_its_agent_stops(cluster):
    nodes = cluster(4, voters="agent")
    n1, *_, n4 = nodes.nodes
    ok(ask(n1, "found"))
    n4.kill_serf()
    nodes.wait_for(lambda: n1.members()["n4"] == "failed", 60, "Serf to miss n4")
    client = Client(load(rpc_addr=n1.rpc_addr, state_dir=str(n1.state_dir)))
    limits = ReconcileSettings(strike_failed_after_s=0.001)

    def check():
        with client.session() as session:
            return reconcile(session, limits, state_dir=str(n1.state_dir), wait=lambda seconds: False)

    assert not any(check() for _ in range(CHECKS))
    n4.kill_voter()
    nodes.wait_for(check, 60, "the removal of n4")
    assert voters_of(n1) == {"n1", "n2", "n3"}

"""A program that uses the library outlives its Serf agent."""

import pytest

from polity_cli import Polity
from tests.real.cluster.commands import bootstrapped


@pytest.mark.slow
def test_the_first_call_after_a_restart_of_serf_succeeds(cluster):
    node = bootstrapped(cluster(1, voters="hook"), "--min-votes", "1")["n1"]
    with Polity.connect(node.rpc_addr, state_dir=str(node.state_dir), vote=False) as polity:
        assert polity.run_election("before").result().holder == "n1"
        node.kill()
        node.restart()
        assert polity.run_election("after").result().holder == "n1"

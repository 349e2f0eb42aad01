"""What `polity join` reports about the cluster that its node has joined."""

from types import SimpleNamespace

import pytest

from polity_cli.cli.setup import node_setup
from polity_cli.monitoring.status.status import Status
from polity_cli.setup.readiness import NodeReadiness
from polity_cli.system.clock import Deadline


@pytest.mark.parametrize(
    ("voters", "dead", "spare", "words"),
    [
        (3, (), 1, "), 1 may fail."),
        (3, ("n3",), 0, "; 3 answer, so none may fail."),
        (4, ("n3",), 1, "; 4 answer, so 1 may fail."),
    ],
)
def test_join_and_status_agree_on_how_many_may_fail(simulated, voters, dead, spare, words):
    cluster = simulated(voters, voters + 1)
    cluster.kill(*dead)
    node = SimpleNamespace(name=f"n{voters + 1}", votes=True)
    settings = cluster.settings(node.name)
    standing = NodeReadiness(settings, node, Deadline(60), print, is_sole_voter=False).await_bootstrap()
    assert Status(settings).read().data["electorate"]["may_fail"] == spare
    assert node_setup._state(standing).endswith(words)
    machine = SimpleNamespace(config=SimpleNamespace(text=lambda key: node.name))
    advice = " ".join(node_setup._advice(machine, node, standing))
    assert ("n3" in advice) == (spare == 0)

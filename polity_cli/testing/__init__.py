"""Clusters for the tests of programs. Inside their `with` block, `Polity()` is on the node n1.

    with FakeCluster() as cluster:
        cluster.grant("scheduler", "n2")

`FakeCluster` needs no Serf, and runs on any system. `AgentCluster` runs real agents.
`fixtures.py` has both for pytest.
"""

from polity_cli.testing.agents import AgentCluster
from polity_cli.testing.cluster import Cluster
from polity_cli.testing.fake import FakeCluster

__all__ = ["AgentCluster", "Cluster", "FakeCluster"]

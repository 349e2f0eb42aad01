"""Provides clusters for testing programs that use polity. Inside the `with` block, `Polity()` is on node n1.

    with FakeCluster() as cluster:
        cluster.grant("scheduler", "n2")

`FakeCluster` needs no Serf and runs on any system. `AgentCluster` runs real agents. Both are available as
pytest fixtures in `polity_cli.testing.fixtures`.
"""

from polity_cli.testing.agents import AgentCluster
from polity_cli.testing.cluster import Cluster
from polity_cli.testing.fake import FakeCluster

__all__ = ["AgentCluster", "Cluster", "FakeCluster"]

"""Provides pytest fixtures. No other module imports pytest. To use them, add this to conftest.py:

pytest_plugins = ["polity_cli.testing.fixtures"]
"""

from collections.abc import Iterator

import pytest

from polity_cli.testing.agents import AgentCluster
from polity_cli.testing.fake import FakeCluster


@pytest.fixture
def fake_cluster() -> Iterator[FakeCluster]:
    """Provide an in-memory cluster of three nodes. `Polity()` and `Polity.connect()` are on n1."""
    with FakeCluster() as cluster:
        yield cluster


@pytest.fixture
def agent_cluster() -> Iterator[AgentCluster]:
    """Provide a newly bootstrapped cluster of three real agents. `Polity()` is on n1."""
    with AgentCluster() as cluster:
        yield cluster

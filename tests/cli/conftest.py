"""The fixtures that the tests of commands share."""

from collections.abc import Iterator

import pytest

from polity_cli.devcluster import DevCluster
from tests.cli.on_nodes import bootstrap_with_one_to_spare
from tests.support.guards import place as place


@pytest.fixture(scope="package")
def _package_cluster() -> Iterator[DevCluster]:
    with DevCluster(3, voters="agent") as cluster:
        yield bootstrap_with_one_to_spare(cluster)


@pytest.fixture
def nodes(_package_cluster: DevCluster, used_clusters: list[DevCluster]) -> DevCluster:
    """Three voters with agents, for all files of this folder: use a role of your own, and stop no node."""
    used_clusters.append(_package_cluster)
    return _package_cluster

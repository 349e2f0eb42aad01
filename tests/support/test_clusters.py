"""Which tests share a cluster of the fixtures, and in which state they receive it."""

from __future__ import annotations

import pytest

from polity_cli.devcluster import DevCluster
from tests.support.clusters import ClusterFactory

received: list[DevCluster] = []


@pytest.mark.parametrize("turn", [1, 2])
def test_tests_of_a_module_share_a_healed_cluster(shared_cluster: ClusterFactory, turn: int) -> None:
    shared = shared_cluster(3, voters="none")
    assert len(shared.running) == 3
    assert shared_cluster(2, voters="none") is not shared
    received.append(shared)
    assert received == [shared] * turn
    shared["n1"].kill()
    shared["n2"].pause()


@pytest.mark.parametrize("turn", [1, 2])
def test_a_cluster_stops_with_its_test(cluster: ClusterFactory, turn: int) -> None:
    mine = cluster(1, voters="none")
    assert mine["n1"].running
    assert not any(earlier.running for earlier in received if len(earlier.nodes) == 1)
    received.append(mine)

"""Processes that wait for a role are served in order of arrival."""

from itertools import pairwise

import pytest

from tests.real.cluster.commands import KINDS, ask, bootstrapped
from tests.real.cluster.waiters import Waiters


def check_order(cluster, folder, arrivals):
    """Starts a run on each of these nodes. The first holds the role until all others stand by."""
    names = [f"{number}-on-{node}" for number, node in enumerate(arrivals)]
    with Waiters(folder) as waiters:
        for name, node in zip(names, arrivals, strict=True):
            waiters.add_run(name, cluster[node], "deploy")
        assert ask(cluster[arrivals[-1]], "who", "deploy").data["waiting"] == list(
            dict.fromkeys(arrivals[1:])
        )
        turns = waiters.finish()
    assert [turn.name for turn in turns] == names
    assert all(earlier.ended_s < later.began_s for earlier, later in pairwise(turns)), turns


@pytest.mark.slow
@pytest.mark.parametrize("voters", KINDS)
def test_waiters_are_served_in_the_order_of_their_arrival(cluster, tmp_path, voters):
    arrivals = ("n1", "n3", "n2", "n1", "n3", "n3", "n2") if voters == "agent" else ("n1", "n3", "n2", "n1")
    check_order(bootstrapped(cluster(3, voters=voters)), tmp_path, arrivals)

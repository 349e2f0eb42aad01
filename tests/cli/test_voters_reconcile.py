"""`polity voters tend`, which the hook starts on nodes without an agent."""

import json

import pytest

from tests.real.cluster.commands import add_nodes, ask, ok
from tests.support.clusters import ClusterFactory
from tests.support.commands import polity


@pytest.mark.slow
def test_reconciliation_adds_a_new_voter_and_reports_whether_anything_changed(
    cluster: ClusterFactory,
) -> None:
    nodes = cluster(1, voters="agent")
    first = nodes["n1"]

    def reconcile(every_s: str) -> str:
        # Only this process may change the voter list, so the agents keep POLITY_TEND=0.
        done = polity("voters", "tend", "--json", **first.env | {"POLITY_TEND": every_s})
        assert done.returncode == 0, done
        return json.loads(done.stdout)["outcome"]

    assert reconcile("1") == "unchanged", "before the bootstrap there is no error for the hook's log"
    ok(ask(first, "found", "--expect", "1", "--min-votes", "1"))
    add_nodes(nodes, 1)
    assert [reconcile(every_s) for every_s in ("0", "1", "1")] == ["unchanged", "changed", "unchanged"]
    assert ask(first, "voters").data["population"] == 2

"""What a rescue assumes about unknown leases.

`tests/proofs/simulation/rescues.py` has the waiting processes.
"""

from contextlib import suppress
from math import inf
from unittest.mock import Mock

import pytest

from polity_cli.core.consensus.term_floor import cluster_id_with
from polity_cli.core.operations.rescue_wait import RescueWatch
from polity_cli.errors import NoQuorum, NotFit
from polity_cli.roles.run.spec import Bounds
from tests.proofs.simulation.rescues import simulate

FIRST = b"original"
RESCUED = cluster_id_with(10**6, FIRST)
RESCUED_AGAIN = cluster_id_with(2 * 10**6, FIRST)


@pytest.mark.parametrize(("lost", "lease_s"), [(("n1", "n2", "n3"), Bounds().lease_s), (("n2", "n3"), 0)])
def test_a_rescue_assumes_the_default_lease_only_if_no_voter_survives(lost, lease_s):
    def rescue_on_a_spare(group):
        group.kill(*lost)
        group.do("n4", group.rescue)
        assert (group.rescuers, group.ledger("n4").leased_s()) == (["n4"], lease_s)

    simulate(rescue_on_a_spare, seed=0)


@pytest.mark.parametrize(
    ("clusters", "error", "rescued_s"),
    [
        ([FIRST, FIRST], NoQuorum, -inf),
        ([RESCUED, RESCUED], NoQuorum, -inf),
        ([FIRST, RESCUED, FIRST, RESCUED], NoQuorum, 1),
        ([FIRST, RESCUED, RESCUED_AGAIN], NotFit, 2),
        ([None, FIRST], NoQuorum, -inf),
        ([None, RESCUED], NoQuorum, 1),
        ([None, RESCUED], NotFit, -inf),
    ],
)
def test_the_wait_counts_from_the_first_attempt_in_a_newer_cluster(monkeypatch, clusters, error, rescued_s):
    watch = RescueWatch()
    for now_s, cluster_id in enumerate(clusters):
        monkeypatch.setattr("polity_cli.core.operations.rescue_wait.boottime_s", Mock(return_value=now_s))
        session = Mock()
        session.records.current = cluster_id and Mock(polity=cluster_id)
        with suppress(error), watch.observing(session):
            raise error("the attempt has failed")
    assert watch.rescued_s == rescued_s

"""What a rescue assumes about unknown leases, and what it does with those of elections.

`tests/proofs/simulation/rescues.py` has the waiting processes.
"""

from contextlib import suppress
from math import inf
from unittest.mock import Mock

import pytest

from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.term_floor import cluster_id_with
from polity_cli.core.operations.rescue_wait import RescueWatch
from polity_cli.errors import LostElection, NoQuorum, NotFit
from polity_cli.roles.run.spec import Bounds
from tests.proofs.simulation.rescues import simulate
from tests.proofs.simulator.elections import lease_role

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


@pytest.mark.parametrize("rescuer", ["n1", "n4"], ids=["from its own ledger", "from another survivor"])
def test_the_lease_of_an_election_outlasts_a_rescue_and_delays_no_other_role(rescuer):
    def elect_after_the_rescue(session):
        assert lease_role(session, "own", 3600).verdict is Verdict.HELD
        assert lease_role(session, "new", 3600).verdict is Verdict.WON
        session.recall("poller")
        with pytest.raises(LostElection, match="the lease of n2 runs"):
            lease_role(session, "poller", 90)

    def scenario(group):
        group.do("n2", lambda session: lease_role(session, "poller", 3600))
        group.do(rescuer, lambda session: lease_role(session, "own", 3600))
        group.kill("n2", "n3")
        group.do(rescuer, group.rescue)
        group.let_agents_check(2)
        assert [group.ledger(node).lease("any").older_s for node in ("n1", "n4")] == [0, 0]
        group.do(rescuer, elect_after_the_rescue)

    simulate(scenario, seed=0)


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

"""The log of a role once new voters, which lack its early terms, are a quorum."""

import pytest

from polity_cli.core.consensus.history import lacks_start
from tests.proofs.simulator.calls import alter
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.faults import Slow


@pytest.fixture
def cluster(simulated):
    made = simulated(2, 5)
    n1 = made.session("n1")
    for _ in range(15):
        n1.elect("web", reason="early")
        n1.recall("web")
    alter(made, n1.voter_list(), voter_set(1, 2, 3, 4, 5))
    return made


@pytest.mark.parametrize("later", [0, 1])
def test_the_early_terms_show_although_the_new_voters_answer_first(cluster, later):
    n3 = cluster.session("n3")
    if later:
        n3.elect("web")
    cluster.faults = [Slow("n1", 0.2), Slow("n2", 0.2)]
    log = n3.tenures("web", limit=50, fills_gaps=True)
    assert [entry.term for entry in log] == list(range(30 + later, 0, -1))
    assert not lacks_start(log, 50)


def test_early_terms_are_reported_as_missing_if_their_voters_are_gone(cluster):
    cluster.kill("n1", "n2")
    n3 = cluster.session("n3")
    n3.elect("web")
    assert lacks_start(n3.tenures("web", limit=50, fills_gaps=True), 50)
    assert not lacks_start(n3.tenures("web", limit=1, fills_gaps=True), 1)

"""Replacing all voters keeps the invariants LC1 and LC2 of `log_copies.py`."""

import pytest

from polity_cli.core.operations.log_copy import own_log_store
from tests.proofs.simulation.log_copies import SEEDS, simulate


@pytest.mark.parametrize("seed", SEEDS)
def test_the_logs_survive_the_replacement_of_all_voters(seed):
    simulate(seed)


def test_neither_a_spare_nor_a_voter_that_was_removed_before_its_copy_claims_complete_logs(simulated):
    cluster = simulated(3, 5)
    record = cluster.enter(cluster.record)
    for nodes in (["n2", "n3", "n4"], ["n2", "n3"]):
        joint = cluster.enter(record.joint_with(cluster.record_of(nodes, rule=record.current.rule).current))
        record = cluster.enter(joint.completed())
    complete = [
        node for node in cluster.voters() if own_log_store(cluster.session(node)).page("").is_complete
    ]
    assert complete == ["n1", "n2", "n3"]

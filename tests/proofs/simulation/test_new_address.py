"""Nodes that return with new addresses keep the invariants E5 to E8 of `new_address.py`."""

import pytest

from tests.proofs.simulation.new_address import SEEDS, simulate


@pytest.mark.parametrize("seed", SEEDS)
def test_a_node_that_serf_ignores_is_not_taken_for_dead(seed):
    simulate(seed)

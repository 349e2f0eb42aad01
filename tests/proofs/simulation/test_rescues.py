"""Rescues keep the invariants Q1 to Q11 of `rescues.py`."""

import pytest

from tests.proofs.simulation.rescues import SEEDS, simulate


@pytest.mark.slow
@pytest.mark.parametrize("factor", [1, pytest.param(20, marks=pytest.mark.release)])
@pytest.mark.parametrize("scenario", SEEDS)
def test_rescues_create_one_cluster_with_rising_terms(scenario, factor):
    for seed in range(factor * SEEDS[scenario]):
        print("seed", seed)
        simulate(scenario, seed)

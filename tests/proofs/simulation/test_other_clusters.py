"""Bootstraps and stale nodes keep the invariants of `other_clusters.py`."""

import pytest

from tests.proofs.simulation.other_clusters import SCENARIOS, SEEDS, simulate


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_invariants_hold(scenario):
    for seed in SEEDS:
        print("seed", seed)
        simulate(scenario, seed)

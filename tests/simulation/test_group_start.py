"""A large group that starts keeps the invariants of `group_start.py`."""

import pytest

from tests.simulation.group_start import SCENARIOS, SEEDS, simulate


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_invariants_hold(scenario):
    for seed in SEEDS:
        print("seed", seed)
        simulate(scenario, seed)

"""Elections with a lease keep the invariants of `leased_elections.py`."""

import pytest

from tests.proofs.simulation.leased_elections import SCENARIOS, simulate


@pytest.mark.parametrize(
    ("scenario", "seed"), [(scenario, seed) for scenario, seeds in SCENARIOS.items() for seed in seeds]
)
def test_the_invariants_hold(scenario, seed):
    simulate(scenario, seed)

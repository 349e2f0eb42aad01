"""Replacing all voters keeps the invariants H1 and H2 of `log_copies.py`."""

import pytest

from tests.simulation.log_copies import SEEDS, simulate


@pytest.mark.parametrize("seed", SEEDS)
def test_the_logs_survive_the_replacement_of_all_voters(seed):
    simulate(seed)

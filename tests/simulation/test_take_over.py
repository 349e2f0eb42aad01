"""Simultaneous failovers keep the invariants E1 to E4 and E9 of `take_over.py`."""

import pytest

from tests.simulation.take_over import SEEDS, simulate


@pytest.mark.parametrize("seed", SEEDS)
def test_simultaneous_failovers_have_one_winner(seed):
    simulate(seed)

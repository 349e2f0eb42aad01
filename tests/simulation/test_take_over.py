"""Simultaneous failovers keep the invariants E1 to E4 and E9 of `take_over.py`."""

from tests.simulation.take_over import SEEDS, simulate


def test_simultaneous_failovers_have_one_winner():
    for seed in SEEDS:
        print("seed", seed)
        simulate(seed)

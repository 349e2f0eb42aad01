"""Simultaneous failovers keep the invariants of `take_over.py` and `take_over_turns.py`."""

import pytest

from tests.proofs.simulation import take_over, take_over_turns


@pytest.mark.parametrize("seed", take_over.SEEDS)
def test_simultaneous_failovers_have_one_winner(seed):
    take_over.simulate(seed)


@pytest.mark.slow
@pytest.mark.parametrize("scenario", take_over_turns.SCENARIOS, ids=lambda scenario: scenario.__name__)
def test_candidates_take_turns(scenario):
    take_over_turns.simulate(scenario, seed=0)

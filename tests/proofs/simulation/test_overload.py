"""Commands keep the invariants of `overload.py`."""

import pytest

from tests.proofs.simulation import overload


@pytest.mark.parametrize("scenario", overload.SCENARIOS, ids=lambda scenario: scenario.__name__)
def test_slow_voters_only_delay_an_election(scenario):
    overload.simulate(scenario)

"""Without a quorum, idle agents ask few nodes, and all still learn of a newer voter list or a rescue."""

import pytest

from tests.proofs.simulation import lost_quorum


@pytest.mark.slow
@pytest.mark.parametrize("size", [10, 13, 30, pytest.param(100, marks=pytest.mark.release)])
@pytest.mark.parametrize("scenario", lost_quorum.SCENARIOS)
def test_every_node_catches_up(scenario, size):
    lost_quorum.simulate(scenario, size)

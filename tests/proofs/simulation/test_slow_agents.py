"""Commands keep the invariants of `slow_agents.py`."""

import pytest

from tests.proofs.simulation import slow_agents


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("scenario", slow_agents.SCENARIOS, ids=lambda scenario: scenario.__name__)
def test_commands_use_serf_only_when_they_must(scenario, seed):
    slow_agents.simulate(scenario, seed)

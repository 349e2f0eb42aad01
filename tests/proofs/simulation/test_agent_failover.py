"""The agents' failover keeps the invariants of `agent_failover.py`."""

import pytest

from tests.proofs.simulation.agent_failover import SCENARIOS, simulate


@pytest.mark.parametrize("candidate", [True, False], ids=["candidate", "recalls"])
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_invariants_hold(scenario, candidate):
    simulate(scenario, candidate=candidate)

"""Standbys keep the invariants of `hung_agents.py`."""

import pytest

from tests.proofs.simulation.runs import hung_agents


@pytest.mark.seeded
@pytest.mark.slow
@pytest.mark.parametrize("scenario", hung_agents.SCENARIOS, ids=lambda scenario: scenario.__name__)
def test_a_standby_does_not_trust_the_ledger_of_a_hung_agent(request, scenario):
    scenario(request.config.getoption("--first-seed"))

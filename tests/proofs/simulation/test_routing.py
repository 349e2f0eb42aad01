"""The agent routes requests correctly. `tests/proofs/planted_bugs/routing.py` has the injected bugs."""

import pytest

from tests.proofs.simulation import routing
from tests.proofs.simulation.runs.heartbeats import DRAWS
from tests.proofs.simulation.runs.schedule import simulate
from tests.proofs.simulator.agent import TimedAgent
from tests.proofs.simulator.network import SimNet


@pytest.mark.parametrize("claim", routing.SCENARIOS)
def test_a_routing_property_holds(claim):
    routing.simulate(claim)


@pytest.mark.seeded
@pytest.mark.slow
@pytest.mark.parametrize("name", DRAWS)
def test_holders_keep_their_invariants_while_agents_give_up_on_nodes(request, monkeypatch, name):
    monkeypatch.setattr(SimNet, "agent_type", TimedAgent)
    first, count = (request.config.getoption(it) for it in ("--first-seed", "--schedules"))
    for seed in range(first, first + max(3, count // 1000)):
        simulate(seed, DRAWS[name](seed))

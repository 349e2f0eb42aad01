"""A large group that starts keeps the invariants of `group_start.py`."""

import pytest

from polity_cli.errors import FoundingRefused
from polity_cli.system.clock import Deadline
from tests.proofs.simulation.group_start import NODES, SCENARIOS, SEEDS, simulate
from tests.proofs.simulator.elections import elect_role


@pytest.mark.parametrize("seeds", [SEEDS[:1], pytest.param(SEEDS[1:], marks=pytest.mark.slow)])
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_invariants_hold(scenario, seeds):
    for seed in seeds:
        print("seed", seed)
        simulate(scenario, seed)


@pytest.mark.parametrize(("timeout_s", "bootstraps"), [(12, False), (15, False), (60, True)])
def test_an_election_that_has_waited_bootstraps_only_with_time_for_its_checks(timeout_s, bootstraps):
    def idle_agents(group, seed):
        group.faults = ()
        group.down.clear()
        group.sleep(2)
        results = group.run_on(
            NODES[:1], lambda session: elect_role(session, "report", deadline=Deadline(timeout_s))
        )
        group.run(group.now_s + timeout_s, done=lambda: results)
        assert any(map(group.record_on, NODES)) == bootstraps
        assert isinstance(results[0], FoundingRefused) != bootstraps

    simulate(idle_agents, 0)

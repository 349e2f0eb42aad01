"""`polity leave --drain` with the real code: scripted, under random faults, and with injected bugs."""

import pytest

from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.leaves import BUGS
from tests.proofs.simulation.runs.leaves import draw, leave_of, simulate
from tests.proofs.simulation.runs.maintenance_plan import Verb, script_of, service
from tests.proofs.simulation.runs.plan import Incident, Kind

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "seeds",
    [
        range(3),
        *(pytest.param(range(first, first + 3), marks=pytest.mark.release) for first in range(3, 18, 3)),
    ],
)
def test_invariants_hold_under_random_faults(seeds):
    simulations = [simulate(draw(seed)) for seed in seeds]
    assert sum(len(simulation.successes(Verb.DRAIN)) for simulation in simulations) >= len(seeds)
    assert any(simulation.removals for simulation in simulations)


@pytest.mark.parametrize("name", BUGS)
def test_an_injected_bug_is_found(name, monkeypatch):
    bug = BUGS[name]
    simulate(bug.script, bug.stays)
    monkeypatch.setattr(*bug.change)
    with pytest.raises(Violation, match=f"^{bug.broken}:"):
        simulate(bug.script, bug.stays)


def test_a_repeated_leave_brings_back_a_service_that_the_first_one_moved():
    runs = service("n0"), service("n1", 2.0, seconds=4.0)
    script = script_of(*runs, leave_of("n0", 5.0, limit_s=2.0), leave_of("n0", 8.0), shape="5")
    first, second = simulate(script, "n0").operators
    assert "must stay up" in str(first.error)
    assert "was cancelled" in str(second.error)


def test_a_service_keeps_running_if_its_holder_and_its_only_standby_leave_together():
    leaves = leave_of("n0", 5.0, limit_s=20.0), leave_of("n1", 5.0)
    simulation = simulate(script_of(service("n0"), service("n1", 2.0), *leaves, shape="5"))
    assert [command.has_succeeded for command in simulation.operators] == [False, True]
    assert not simulation.removals


def test_services_move_while_the_command_waits_for_its_turn_to_change_the_voters():
    # The first standby dies with its place in the queue, so the move begins after the wait for the turn has.
    steps = (
        service("n3"),
        service("n0", 2.0, repeats=0),
        service("n1", 9.0),
        Incident(4.9, "n0", Kind.KILL_BOTH),
    )
    simulation = simulate(script_of(*steps, leave_of("n3", 5.0), shape="5"))
    (move,) = simulation.removals
    assert move.at_s < 15.0 < simulation.successes(Verb.DRAIN)[0].ended_s

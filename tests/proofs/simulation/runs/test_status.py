"""Compares the status with what really runs. `scripts/prove` tries more faults, seeds and bugs."""

import pytest

from tests.proofs.simulation.runs.status import JOB, SERVICE, Fault, Script, simulate
from tests.proofs.simulation.runs.status_bugs import is_found

pytestmark = pytest.mark.slow


@pytest.mark.release
@pytest.mark.parametrize(
    ("faults", "has_agents"),
    [
        ((Fault.NEW_VOTERS, Fault.CRASHING, Fault.JOB_FAILS), True),
        ((Fault.KEPT, Fault.JOB_HANGS), False),
    ],
    ids=["a bad deploy", "nothing ends"],
)
def test_the_status_reports_a_fault_and_then_the_recovery(faults, has_agents):
    simulation = simulate(Script((faults,), has_agents=has_agents))
    assert simulation.verdicts == {(role, is_done) for role in (SERVICE, JOB) for is_done in (False, True)}


def test_invariants_hold_under_random_faults():
    assert simulate(8).verdicts


@pytest.mark.parametrize("bug", ["a holder counts as work", "a finished service is down"])
def test_an_injected_bug_is_found(bug):
    assert is_found(bug)

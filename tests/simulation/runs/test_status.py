"""The status beside what really runs. `scripts/prove` tries each fault, more seeds, and all planted bugs."""

import pytest

from tests.simulation.runs.status import JOB, SERVICE, Fault, Script, simulate
from tests.simulation.runs.status_bugs import is_found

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
def test_the_status_turns_red_and_green_again(faults, has_agents):
    simulation = simulate(Script((faults,), has_agents=has_agents))
    assert simulation.verdicts == {(role, is_done) for role in (SERVICE, JOB) for is_done in (False, True)}


def test_random_faults_break_no_promise():
    assert simulate(8).verdicts


@pytest.mark.parametrize("bug", ["a holder counts as work", "a finished service is down"])
def test_a_planted_bug_is_found(bug):
    assert is_found(bug)

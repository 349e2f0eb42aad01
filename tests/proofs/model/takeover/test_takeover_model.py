"""Failover invariants hold in every state of the small cases, and each injected bug violates one."""

import pytest

from tests.proofs.model.takeover.cases import BUGS, SMALL
from tests.proofs.model.takeover.rules import Bug, Case
from tests.proofs.model.takeover.space import check

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("case", SMALL, ids=lambda case: case.name)
def test_invariants_hold_in_every_state(case: Case) -> None:
    result = check(case)
    assert not result.violation, "\n".join(result.trace)
    assert result.states == SMALL[case]
    assert result.lone_runs, "no survivor was checked"


@pytest.mark.parametrize(
    "case",
    [pytest.param(case, id=case.name, marks=[pytest.mark.slow] * (len(case.leases) > 2)) for case in BUGS],
)
def test_an_injected_bug_is_found(case: Case) -> None:
    result = check(case)
    assert result.violation.startswith(f"{BUGS[case]}: ")
    assert result.trace[0] == "run 0 wins the vacant role"


def test_every_injected_bug_has_a_test_case() -> None:
    assert [case.bug for case in BUGS] == list(Bug)

"""Drain invariants hold in every state of the small cases, and each injected bug violates one."""

import pytest

from tests.proofs.model.drains.cases import BUGS, SMALL
from tests.proofs.model.drains.space import Bug, Case, check

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("case", SMALL, ids=lambda case: case.name)
def test_invariants_hold_in_every_state(case: Case) -> None:
    result = check(case)
    assert not result.violation, "\n".join(result.trace)
    assert result.states == SMALL[case]


@pytest.mark.parametrize("case", BUGS, ids=lambda case: case.name)
def test_an_injected_bug_is_found(case: Case) -> None:
    result = check(case)
    assert result.violation.startswith(f"{BUGS[case]}: ")
    assert any(step.endswith("succeeds") for step in result.trace)


def test_every_injected_bug_has_a_test_case() -> None:
    assert [case.bug for case in BUGS] == list(Bug)

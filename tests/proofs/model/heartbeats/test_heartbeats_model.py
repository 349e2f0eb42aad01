"""Heartbeat invariants hold in every state of the small cases, and each injected bug violates one."""

import pytest

from tests.proofs.model.heartbeats.cases import BUGS, SMALL
from tests.proofs.model.heartbeats.rules import Bug, Case
from tests.proofs.model.heartbeats.space import check


def marked(cases):
    return [pytest.param(it, id=it.name, marks=[pytest.mark.slow] * (len(it.voter_sets) > 1)) for it in cases]


@pytest.mark.parametrize("case", marked(SMALL))
def test_invariants_hold_in_every_state(case: Case) -> None:
    result = check(case)
    assert not result.violation, "\n".join(result.trace)
    assert result.states == SMALL[case]


@pytest.mark.parametrize("case", marked(BUGS))
def test_an_injected_bug_is_found(case: Case) -> None:
    assert check(case).violation.startswith(f"{BUGS[case]}: ")


def test_every_injected_bug_has_a_test_case() -> None:
    assert [case.bug for case in BUGS] == list(Bug)

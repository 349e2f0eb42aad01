"""BS1 to BS4 hold in every state of each case, and each injected bug violates one."""

import pytest

from tests.proofs.model.bootstraps.cases import BUGS, LARGE, SMALL
from tests.proofs.model.bootstraps.space import check

pytestmark = pytest.mark.slow
CASES = [*SMALL, *(pytest.param(case, marks=pytest.mark.release) for case in LARGE)]


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_invariants_hold_in_every_state(case):
    result = check(case)
    assert not result.violation, "\n".join(result.trace)
    assert result.states == (SMALL | LARGE)[case]


@pytest.mark.parametrize("case", BUGS, ids=lambda case: case.name)
def test_an_injected_bug_is_found(case):
    result = check(case)
    assert result.violation.startswith(f"{BUGS[case]}: ")

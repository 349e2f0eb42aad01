"""The checks find their injected bugs, and report nothing without them or for harmless changes.

`pytest -s` prints how each bug shows itself.
"""

from dataclasses import replace

import pytest

from tests.proofs.model.operations.cases import Case as OperationCase
from tests.proofs.model.parallel import CI, space_of
from tests.proofs.model.search import explore
from tests.proofs.model.ways import BOTH, DIRECT, SERF
from tests.proofs.planted_bugs import ways
from tests.proofs.planted_bugs.checks import Directed, MirrorModel, ModelCheck, Runs
from tests.proofs.planted_bugs.registry import all_bugs

BUGS = all_bugs().values()
QUICK = ("fast_quorum_is_the_classic_one", "nothing_is_carried_over")
"""The bugs that `scripts/test tests/proofs/planted_bugs` looks for with every check; for others it runs the
scripts.

All tests run the first check of each bug too, and `scripts/prove` the others.
"""


def _marks(bug, check):
    if isinstance(check, MirrorModel) and len(check.faults) > 1:
        return pytest.mark.release
    return [] if isinstance(check, Directed) or bug.name in QUICK else pytest.mark.slow


def _checks(*, harmless: bool) -> list[object]:
    return [
        pytest.param(
            bug,
            check,
            id=f"{bug.name}-{check.name}-{i}".replace(" ", "-"),
            marks=_marks(bug, check),
        )
        for bug in BUGS
        if bug.is_harmless == harmless
        for i, check in enumerate(bug.checks)
        if i == 0 or isinstance(check, Directed) or bug.name in QUICK
    ]


@pytest.mark.parametrize(("bug", "check"), _checks(harmless=False))
def test_a_check_finds_its_bug(bug, check, monkeypatch, request):
    bug.plant(monkeypatch)
    found = check.run(with_trace=request.config.getoption("capture") == "no")
    print(*found.trace, f"{bug.name}, {found.effort}: {found.violation}", sep="\n")
    assert found.violation
    assert found.violation.startswith(check.breaks)
    if isinstance(check, ModelCheck):
        assert found.trace or found.violation.startswith("L1: ")
        assert len(found.trace) <= (14 if isinstance(check.case, OperationCase) else 40)


@pytest.mark.parametrize(("bug", "check"), _checks(harmless=True))
def test_a_harmless_change_is_not_reported(bug, check, monkeypatch):
    bug.plant(monkeypatch)
    found = check.run()
    assert not found.violation, "\n".join((found.violation, *found.trace))


@pytest.mark.slow
@pytest.mark.parametrize(
    "bug", [it for it in BUGS if it.plant.__module__ == ways.__name__], ids=lambda it: it.name
)
def test_a_transport_specific_bug_does_not_show_without_that_transport(bug, monkeypatch):
    bug.plant(monkeypatch)
    (check,) = bug.checks
    for fewer in {BOTH: (SERF, DIRECT), DIRECT: (SERF,)}[check.case.ways]:
        assert not replace(check, case=check.case._replace(ways=fewer)).run().violation


_SCRIPTS = {check.script: check for bug in BUGS for check in bug.checks if isinstance(check, Directed)}
_CASES = {check.case: check for bug in BUGS for check in bug.checks if isinstance(check, ModelCheck)}


@pytest.mark.parametrize("check", _SCRIPTS.values())
def test_a_script_passes_without_its_bug(check):
    found = check.run()
    assert not found.violation, "\n".join((found.violation, *found.trace))


@pytest.mark.slow
@pytest.mark.parametrize("bug", [it for it in BUGS if isinstance(it.checks[0], Runs)], ids=lambda it: it.name)
def test_simulated_runs_pass_without_their_bug(bug):
    found = bug.checks[0].run()
    assert not found.violation, "\n".join((found.violation, *found.trace))


@pytest.mark.release
@pytest.mark.parametrize("case", [case for case in _CASES if case not in CI], ids=lambda case: case.name)
def test_a_case_keeps_its_invariants_without_its_bug(case):
    own = _CASES[case].order
    for order in [own] if own else list(case.orders())[: 1 if isinstance(case, OperationCase) else None]:
        found = explore(space_of(case, order, traced=True), traced=True, limit=1_500)
        assert not found.violation, "\n".join((found.violation, *found.trace))

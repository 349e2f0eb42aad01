"""The cases of the drains' model. The tests explore `SMALL` and `BUGS`, `scripts/prove` all."""

from tests.proofs.model.drains.space import Bug, Case

SMALL = {
    Case("two of three voters, and a run", 3, (0, 1), has_run=True): 1_052,
    Case("two of three voters, one of them twice", 3, (0, 0, 1)): 5_313,
    Case("two of five voters, while a third is dead", 5, (0, 1), dead=(4,)): 468,
    Case("a node twice, and a nested run", 3, (0, 0), has_run=True, has_nested=True): 1_168,
}
"""Each case with the number of its states. Fewer would mean that a step is missing."""

LARGE = {
    Case("two of three voters, each twice", 3, (0, 0, 1, 1)): 81_682,
    Case("three of five voters", 5, (0, 1, 2)): 46_645,
}


def _with(bug: Bug, *targets: int, **fields) -> Case:
    return Case(bug.value, 3, targets, bug=bug, **fields)


BUGS = {
    _with(Bug.MARK_COMES_LAST, 0, 1): "D2",
    _with(Bug.DRAINED_VOTER_COUNTS, 0, 1): "D2",
    _with(Bug.SILENT_VOTER_COUNTS, 0, dead=(2,)): "D2",
    _with(Bug.ROLL_CALL_COMES_FIRST, 0, 1, 1): "D2",
    _with(Bug.UNGUARDED_STEP_BACK, 0, 0, 1, has_run=True): "D1",
    _with(Bug.NO_NEW_TERM, 0, 0, 1, has_run=True): "D1",
    _with(Bug.ROLES_BEFORE_MARK, 0, has_run=True): "D1",
    _with(Bug.RUN_READS_FIRST, 0, has_run=True): "D1",
    _with(Bug.RUN_READS_LEDGER, 0, has_run=True): "D1",
    _with(Bug.VARIABLES_EXEMPT, 0, has_run=True, has_nested=True): "D1",
    _with(Bug.EXEMPT_BEFORE_WIN, 0, has_run=True, has_nested=True): "D1",
    _with(Bug.ONE_LOOK, 0, has_run=True, has_nested=True): "D1",
}
"""For each bug a small case that finds it, and the promise that it breaks there."""

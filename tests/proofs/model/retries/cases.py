"""The cases of the retries' model. The tests explore `SMALL` and `BUGS`, `scripts/prove` all."""

from tests.proofs.model.retries.space import Bug, Case

SMALL = {Case("three runs, two attempts", 3, 2): 36_340, Case("two runs, three attempts", 2, 3): 33_851}
"""Each case with the number of its states. Fewer would mean that a step is missing."""

LARGE = {Case("three runs, three attempts", 3, 3): 293_216}


def _with(bug: Bug, runs: int = 2, attempts: int = 2) -> Case:
    return Case(bug.value, runs, attempts, bug)


BUGS = {
    _with(Bug.NO_SUCCESS_IS_FAILURE): "A2",
    _with(Bug.LEASE_IS_PROOF): "A2",
    _with(Bug.LOG_COUNTS, 3, 3): "A2",
    _with(Bug.NO_OWN_SLOT, 3): "A2",
    _with(Bug.NO_HAND_OVER): "T1",
    _with(Bug.ONE_TOO_MANY): "A1",
}
"""For each bug a small case that finds it, and the promise that it breaks there."""

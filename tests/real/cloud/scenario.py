"""Draws the steps of a seed, and takes them."""

from random import Random

from tests.real.cloud.steps import BIRTHS, STEPS, WEIGHTS
from tests.real.cloud.work import JOBS, run_job


def draw(seed, count):
    """Return the names of `count` steps. They come in shuffled rounds, so that none stays untried."""
    rng = Random(seed)
    one_round = [name for name, weight in WEIGHTS.items() for _ in range(weight)]
    names = []
    while len(names) < count:
        names += rng.sample(one_round, len(one_round))
    return names[:count]


def take_step(group, name, seed):
    """Take a step, and check the group afterwards. Raises Violation."""
    group.fleet.note(f"=== {name} ({seed})")
    group.rng = Random(seed)
    if name not in BIRTHS:
        _prepare(group)
    STEPS[name](group)
    group.settle()


def _prepare(group):
    """Provide three to six instances, and a failed job that the step could lose."""
    size = len(group.members)
    if size == 0:
        group.start_over(3)
    elif size < 3:
        group.launch(3 - size)
    elif size > 6:
        group.retire(*group.rng.sample(group.members, size - 4))
    if len(group.members) != size:
        group.settle()
    if not group.history.failed_jobs:
        run_job(group, group.rng.choice(JOBS), fails=True)

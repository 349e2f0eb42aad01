"""Cron jobs with random faults. `python -m tests.real.netns` does it for longer."""

import pytest

from tests.real.netns.recorded_cluster import RecordedClusters
from tests.real.netns.storm import storm


# On a starved machine the hooks still work off the storm's queries when the last commands must succeed.
@pytest.mark.release
@pytest.mark.parametrize(
    ("size", "voters", "seed", "attacks"),
    [(5, "agent", 1, 11), pytest.param(3, "hook", 2, 6, marks=pytest.mark.alone)],
)
def test_answers_are_consistent_during_random_faults(
    field: RecordedClusters, size: int, voters: str, seed: int, attacks: int
) -> None:
    it = field(size, voters)
    storm(it, seed=seed, attacks=attacks)
    assert it.record.outcomes["won"] >= 2, "one in each role, if only when all was over"
    assert len(it.record.operations) > 5 * attacks, "there was something to judge"
    assert sum(it.record.faults.values()) >= attacks // 2

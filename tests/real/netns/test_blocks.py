"""`Polity.hold` under faults: threads and tasks, of root and of another user."""

import random

import pytest

from tests.real.netns.blocks_storm import FAULTS, Overlap, Step, blocks_storm, evaluate


@pytest.mark.slow
def test_no_two_holds_are_active_at_once_during_faults(networks, tmp_path):
    with blocks_storm(tmp_path) as storm:
        for fault in random.Random(1).sample(FAULTS, len(FAULTS)):
            storm.inject(fault)
        storm.wait_for_all()
    assert evaluate(storm.steps()) <= 2, "only the paused block and the one that ignores its loss may overrun"


@pytest.mark.slow
def test_the_checker_finds_a_successor_that_does_not_wait(networks, tmp_path):
    with blocks_storm(tmp_path, "--bug", "no wait for the earlier block", "--lease", "30") as storm:
        storm.transfer_unnoticed()
    with pytest.raises(Overlap, match="comes after"):
        evaluate(storm.steps())


def test_the_checker_allows_overlap_only_for_a_hold_without_kill_that_had_time_to_stop():
    first, successor = Step(10, 1, "a", 1, 0, 1, 0), Step(12, 3, "b", 2, 0, 1, 0)
    late = first._replace(at_s=13, is_valid=0)
    assert (evaluate([first, successor]), evaluate([first, successor, late])) == (0, 1)
    for steps in (
        [successor, late._replace(is_valid=1)],
        [successor, late._replace(kills=1)],
        [successor._replace(at_s=10.1), late],
        [successor._replace(term=1)],
    ):
        with pytest.raises(Overlap):
            evaluate([first, *steps])

"""A schedule that violates an invariant is shrunk to a readable one with the same violation."""

import pytest

from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.registry import all_bugs
from tests.proofs.simulation.random_schedule import RandomSchedule, run_schedule
from tests.proofs.simulation.shrink import Recorder, Replay, shorten


def first_violation(shape: str) -> tuple[int, Violation]:
    for seed in range(600):
        try:
            run_schedule(seed, shape)
        except Violation as violation:
            return seed, violation
    raise AssertionError("nothing was broken")


@pytest.mark.parametrize(
    ("bug", "shape", "most"),
    [
        ("fast_quorum_is_the_classic_one", "3", 30),
        pytest.param("recovery_takes_any_vote", "4", 60, marks=pytest.mark.slow),
        pytest.param("a_result_is_reported_before_the_accept_quorum", "3", 80, marks=pytest.mark.slow),
        pytest.param("accept_wants_more_than_the_promise", "5", 30, marks=pytest.mark.slow),
        pytest.param("fast_votes_of_old_are_judged_by_the_new_roll", "1-3", 150, marks=pytest.mark.slow),
    ],
)
def test_the_shrunk_schedule_is_short_and_violates_the_same_invariant(bug, shape, most, monkeypatch):
    all_bugs()[bug].plant(monkeypatch)
    seed, violation = first_violation(shape)
    short = shorten(seed, shape, wait_limit_s=600)
    print(short)
    assert short.violation[:3] == str(violation)[:3]
    assert short.kept <= most
    assert short.kept < short.of
    assert short.transcript
    assert str(short).startswith(f"shortened from {short.of} decisions to {short.kept}:")
    assert shorten(seed, shape, wait_limit_s=600) == short


def test_the_recorded_deliveries_replay_a_schedule():
    for seed in range(40):
        recorded = RandomSchedule(seed, "4")
        lines = recorded.checker.transcript = []
        recorder = Recorder(recorded.plan.faults)
        recorded.run(recorded.plan._replace(faults=(recorder,)))
        assert lines == run_schedule(seed, "4", transcript=True).checker.transcript
        again = RandomSchedule(seed, "4")
        again.checker.transcript = []
        replay = Replay(recorder.deliveries, lambda again=again: again.operations)
        again.run(again.plan._replace(faults=(replay,)))
        assert again.checker.transcript == lines


def test_a_passing_schedule_is_not_shrunk():
    with pytest.raises(AssertionError, match="breaks nothing"):
        shorten(11, "3")


def test_shrinking_stops_at_its_time_limit(monkeypatch):
    all_bugs()["fast_quorum_is_the_classic_one"].plant(monkeypatch)
    seed, violation = first_violation("3")
    short = shorten(seed, "3", wait_limit_s=0)
    assert short.violation[:3] == str(violation)[:3]
    assert short.kept > shorten(seed, "3").kept

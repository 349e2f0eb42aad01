"""How the records of several nodes become the lines of one job."""

from datetime import UTC, datetime

import pytest

from polity_cli.jobs.results.history_records import NO_END, STILL_ACTIVE, AttemptRecord, RunState
from polity_cli.jobs.results.history_timeline import (
    attempts_in,
    lines_of,
    timeline,
    with_latest_slot,
    with_overruns,
)
from polity_cli.roles.run.slots.cron import next_slot, slot_at, slots_between, time_of, zone_named

START = 1_795_489_200


def at(minute):
    return START + 60 * minute


def slot(minute):
    return slot_at(at(minute))


def ran(minute, *, after=None, node="web1", **fields):
    previous = slot(minute - 1 if after is None else after)
    record = AttemptRecord(
        slot(minute), 1, at(minute) + 1, RunState.DONE, 0.5, 0, previous=previous, node=node
    )
    return record._replace(**fields)


def skipped(minute, node, reason="the job was paused"):
    return AttemptRecord(slot(minute), 1, at(minute), RunState.SKIPPED, reason=reason, node=node)


def merged(*records, until, overdue=None):
    due = {slot(minute): at(minute) for minute in range(until + 1)}
    return timeline(attempts_in(records), due, at(until + 1 if overdue is None else overdue))


def states(records):
    return [run.state for run in records]


def test_the_end_of_an_attempt_outranks_its_start_in_any_order():
    start = ran(0, state=RunState.INTERRUPTED, took_s=None, reason=NO_END)
    running = start._replace(state=RunState.RUNNING)
    assert attempts_in([start]) == [start]
    assert attempts_in([running, start]) == attempts_in([start, running]) == [running]
    assert attempts_in([running, start, ran(0), running]) == attempts_in([ran(0), start]) == [ran(0)]


def test_a_time_is_missed_only_if_the_next_run_found_it_unused():
    # Another node has used minute 2, and its record is lost. Nothing shows whether anyone used minute 1.
    records = merged(ran(0), ran(5, after=2), until=6)
    assert states(records) == ["done", "no_record", "no_record", "missed", "missed", "done", "no_record"]


def test_a_run_without_a_known_predecessor_proves_nothing():
    assert states(merged(ran(2, previous=""), until=2)) == ["no_record", "no_record", "done"]


def test_the_voters_decide_the_times_after_the_last_run():
    records = with_latest_slot(merged(ran(0), until=3), slot(1))
    assert states(records) == ["done", "no_record", "missed", "missed"]


def test_a_time_that_may_still_start_has_no_line_unless_a_later_one_has():
    assert states(merged(ran(0), until=3, overdue=2)) == ["done", "no_record"]
    assert states(merged(ran(0), ran(3, after=0), until=3, overdue=0)) == ["done", "missed", "missed", "done"]


def test_a_late_manual_run_does_not_hide_the_missed_time():
    late = ran(1, is_manual=True, begun_at=at(1) + 600)
    assert states(merged(ran(0), late, until=1)) == ["done", "missed", "done"]
    assert states(merged(ran(0), skipped(1, "web1"), late, ran(2), until=2))[1] == "skipped"
    assert states(merged(ran(0), ran(1, is_manual=True), until=1)) == ["done", "done"]


def test_a_skip_is_shown_only_if_no_node_is_known_to_have_run():
    assert merged(skipped(0, "web2"), ran(0), until=0) == [ran(0)]
    assert states(merged(skipped(0, "web2"), ran(1, after=0), until=1)) == ["no_record", "done"]


def test_a_time_that_several_nodes_skipped_has_one_line_with_all_reasons():
    (same,) = merged(skipped(0, "web1"), skipped(0, "web2"), until=0)
    assert (same.node, same.reason) == ("", "the job was paused")
    (mixed,) = merged(skipped(0, "web2", "b"), skipped(0, "web1", "a"), until=0)
    assert mixed.reason == "on web1, a; on web2, b"


def test_times_during_a_long_run_are_skipped_and_the_latest_still_waits():
    records = merged(ran(0, took_s=150.0), ran(4, after=0), until=4)
    explained = list(with_overruns(records, slot(4)))
    assert states(explained) == ["done", "skipped", "skipped", "missed", "done"]
    assert explained[1].reason == STILL_ACTIVE
    records = with_latest_slot(merged(ran(0, took_s=None, state=RunState.RUNNING), until=2), slot(0))
    assert states(with_overruns(records, slot(2))) == ["running", "skipped"]


@pytest.mark.parametrize(
    "other",
    [
        {"node": "web2"},
        {"exit_code": 2},
        {"reason": "x"},
        {"attempt": 2},
        {"is_manual": True},
        {"state": "failed"},
    ],
)
def test_only_consecutive_runs_with_the_same_node_and_result_share_a_line(other):
    records = [ran(0), ran(1, took_s=3.0), ran(2, **other), ran(3)]
    lines = lines_of("poller", records, folds=True)
    assert [(line.runs, line.longest_s) for line in lines] == [(2, 3.0), (1, 0.5), (1, 0.5)]
    assert (lines[0].first, lines[0].last) == (records[0], records[1])
    assert len(lines_of("poller", records, folds=False)) == 4


@pytest.mark.parametrize("line", ["30 2 * * *", "*/20 * * * *", "0 1-4 * * sun"])
@pytest.mark.parametrize("day", ["2026-03-28", "2026-10-24"])
def test_the_listed_times_are_those_at_which_the_job_starts_across_a_clock_change(line, day):
    zone = zone_named("Europe/Berlin")
    first = datetime.fromisoformat(f"{day} 12:01").replace(tzinfo=UTC)
    last_at = first.timestamp() + 2 * 86_400
    expected = [next_slot(line, first.astimezone(zone))]
    while time_of(expected[-1]).timestamp() <= last_at:
        expected.append(next_slot(line, time_of(expected[-1]).astimezone(zone)))
    assert sorted(slots_between(line, zone, first.timestamp(), last_at)) == expected[:-1] != []

"""What a node keeps of its jobs' runs. `tests/real/cluster/test_job_history.py` has real agents."""

import json
import os
import stat
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from polity_cli.core.config.settings import load
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.results import history_files, history_recorder, output
from polity_cli.jobs.results.history_files import KEPT_DAYS, MAX_FILE_BYTES, lines_in, page
from polity_cli.jobs.results.history_recorder import HistoryRecorder
from polity_cli.jobs.results.history_records import (
    AttemptRecord,
    RunState,
    ScheduleRecord,
    line_of,
    record_in,
)
from polity_cli.jobs.results.history_timeline import attempts_in
from polity_cli.jobs.results.output import KEPT_ATTEMPTS, KEPT_FAILURES
from polity_cli.jobs.schedulers.choice import CRONTAB
from polity_cli.jobs.schedulers.cron.job_file import JobFile, text_of
from polity_cli.roles.run.spec import Slot
from polity_cli.roles.run.work import Ended
from polity_cli.system.clock import DAY_S, time

SLOT = "2026-11-24T03:00Z"
LOCATION = {"rpc_addr": "127.0.0.1:1", "config": os.devnull}
JOB = JobDefinition("dump", ("true",), Schedule("0 3 * * *", "UTC"), LOCATION, since=1)
HELD = SimpleNamespace(
    spec=SimpleNamespace(slot=Slot(SLOT)), tenure=SimpleNamespace(after_slot="2026-11-23T03:00Z+try2")
)
RECORD = AttemptRecord(SLOT, 1, 5.0, RunState.DONE, 0.5, 0)


@pytest.fixture
def folder():
    return history_files.folder_in(CRONTAB.folder(), "polity", LOCATION["rpc_addr"])


def served(kind=AttemptRecord, location=LOCATION, **question):
    files = page(load(**location, environ={}), question)["files"]
    records = [record_in(line) for _, content in files for line in lines_in(content)]
    return [record for record in records if isinstance(record, kind)]


def record(ended, job=JOB):
    recorder = HistoryRecorder(CRONTAB, job)
    assert recorder.attempt(HELD, lambda _: ended) == ended
    recorder.flush()


@pytest.mark.parametrize(
    ("ended", "state", "code", "reason"),
    [
        (Ended(0), "done", 0, ""),
        (Ended(2), "failed", 2, ""),
        (Ended(124, timed_out_s=5), "failed", 124, "--max-runtime"),
        (Ended(143, stopped_by=15), "interrupted", None, "a signal"),
        (Ended(143, lost="no quorum has confirmed it for 5 s"), "interrupted", None, "lost the quorum"),
        (Ended(0, lost="db2 has the role"), "interrupted", None, "recalled"),
        (Ended(127, unstarted="/secret cannot be started"), "skipped", None, "could not be started"),
    ],
)
def test_an_attempt_is_recorded_with_its_result(ended, state, code, reason):
    record(ended)
    (run,) = attempts_in(served())
    assert (run.state, run.exit_code, run.previous) == (state, code, "2026-11-23T03:00Z")
    assert reason in run.reason
    assert "secret" not in run.reason


def test_the_agent_of_another_cluster_on_this_machine_serves_nothing():
    record(Ended(0))
    assert served()
    assert served(location=LOCATION | {"namespace": "other"}) == []
    assert served(location=LOCATION | {"rpc_addr": "127.0.0.1:2"}) == []


def test_an_attempt_that_began_before_the_requested_days_is_shown_while_it_runs(folder):
    running = RECORD._replace(state=RunState.RUNNING, took_s=None)
    with history_files.showing(folder, "dump", line_of(running)):
        assert attempts_in(served(since="2999-01-01")) == [running]
    assert served(since="2999-01-01") == []


def test_only_the_requested_job_and_days_are_served(folder):
    for day, name in (("2026-11-22", "dump"), ("2026-11-23", "dump"), ("2026-11-23", "other")):
        history_files.append(folder / day / name, line_of(RECORD._replace(reason=f"{day} {name}")))
    assert [run.reason for run in served(since="2026-11-23", name="dump")] == ["2026-11-23 dump"]
    assert served(name="../2026-11-23/dump") == served(name="*") == []


def test_a_disk_that_hangs_stops_no_job(monkeypatch):
    recovered = threading.Event()
    monkeypatch.setattr(os, "fsync", lambda _: recovered.wait())
    monkeypatch.setattr(history_recorder, "_STALLED_S", 0.01)
    recorder = HistoryRecorder(CRONTAB, JOB)
    assert recorder.attempt(HELD, lambda _: Ended(3)) == Ended(3)
    recorder.flush()
    recovered.set()
    monkeypatch.setattr(history_recorder, "_STALLED_S", 60)
    recorder.flush()
    assert [run.exit_code for run in attempts_in(served())] == [3]


def test_a_line_that_was_cut_short_costs_no_other_record(folder):
    history_files.append(folder / history_files.day_of(time()) / "dump", line_of(RECORD)[:20])
    record(Ended(2))
    assert [run.exit_code for run in attempts_in(served())] == [2]


@pytest.mark.parametrize("value", [None, [], {}, "x", -1, 1e300, float("nan")])
def test_a_damaged_field_drops_the_record_and_a_new_field_does_not(value):
    fields = json.loads(line_of(RECORD))
    assert record_in(json.dumps([*fields, value])) == RECORD
    for index in (2, 3):
        assert record_in(json.dumps([*fields[:index], value, *fields[index + 1 :]])) is None
    assert record_in(json.dumps(value)) is record_in("[" * 100_000) is None


def test_the_files_are_bounded_but_keep_over_a_week(folder):
    days = [history_files.day_of(time() - ago * DAY_S) for ago in range(20, -1, -1)]
    for day in days[:-1]:
        history_files.append(folder / day / "removed", line_of(RECORD))
    for name, age_s in (("removed", 20 * DAY_S), ("just-removed", 7 * DAY_S)):
        history_files.append(folder / "schedules" / name, b"")
        os.utime(folder / "schedules" / name, (0, time() - age_s))
    record(Ended(0))
    assert sorted(path.name for path in folder.glob("2*")) == days[-KEPT_DAYS:]
    assert days[-KEPT_DAYS] < history_files.day_of(time() - 7 * DAY_S)
    assert sorted(os.listdir(folder / "schedules")) == ["dump", "just-removed"]
    for _ in range(3):
        history_files.append(folder / days[-1] / "dump", b"x" * (MAX_FILE_BYTES // 2))
    assert (folder / days[-1] / "dump").stat().st_size <= MAX_FILE_BYTES


def test_the_agent_can_read_the_records_whatever_the_umask(folder):
    before = os.umask(0o077)
    try:
        record(Ended(0))
    finally:
        os.umask(before)
    assert {stat.S_IMODE(path.stat().st_mode) for path in folder.parent.rglob("*")} == {0o755, 0o644}


def test_a_run_with_an_outdated_definition_does_not_bring_its_schedule_back():
    record(Ended(0))
    record(Ended(0))
    changed = JOB._replace(schedule=Schedule("@hourly", "UTC"), since=int(time()))
    HistoryRecorder(CRONTAB, changed).note_schedule()
    record(Ended(0))
    assert [schedule.line for schedule in served(ScheduleRecord)] == ["0 3 * * *", "@hourly"]


def save_outputs(results, age_s=0):
    """Saves one attempt for each result, a second apart, and returns the numbers of those that are kept."""
    file = JobFile.of(JOB.role)
    os.makedirs(file.folder, exist_ok=True)
    Path(file.path).write_text(text_of(JOB))
    for number, has_succeeded in enumerate(results):
        output.save(CRONTAB, JOB, "", str(number), b"x", 1)
        os.utime(f"{file.output_folder}/{number}", (0, time() - age_s - len(results) + number))
        if has_succeeded:
            output.mark_success(CRONTAB, JOB.role, str(number))
    names = os.listdir(file.output_folder)
    assert {name.removesuffix(".done") for name in names} <= set(names), "a mark goes with its output"
    return sorted(int(name) for name in names if name.isdecimal())


def test_successes_never_evict_the_output_of_a_failure():
    assert save_outputs([True, False, *[True] * 40]) == [1, *range(42 - KEPT_ATTEMPTS, 42)]


def test_the_output_of_the_latest_failures_is_kept():
    kept = save_outputs([False] * (KEPT_FAILURES + 10))
    assert kept == list(range(9, KEPT_FAILURES + 10)), (
        "the newest attempt has no result yet when it makes room"
    )


def test_the_output_of_a_failure_is_kept_for_a_week():
    assert save_outputs([False, *[True] * 30], age_s=8 * DAY_S)[0] == 31 - KEPT_ATTEMPTS

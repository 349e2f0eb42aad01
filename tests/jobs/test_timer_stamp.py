"""When a job with --catch-up changes its timer's stamp.

`tests/real/hosts/test_catch_up.py` has real timers.
"""

import time
from datetime import datetime

import pytest

from polity_cli.cli.jobs import supervise
from polity_cli.cli.jobs.runner import JobRunner
from polity_cli.errors import Unfit
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.running import run_spec
from polity_cli.jobs.schedulers.choice import TIMERS
from polity_cli.jobs.schedulers.timers import timer_stamp
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.system import needrestart, systemd

JOB = JobDefinition("backup", ("true",), Schedule("* * * * *", "UTC"), since=1 << 30, catches_up=True)
UNITS = JobUnits.of("backup")


@pytest.fixture
def stamp(tmp_path, monkeypatch):
    monkeypatch.setattr(systemd, "FOLDER", str(tmp_path))
    monkeypatch.setattr(timer_stamp, "FOLDER", str(tmp_path / "timers"))
    monkeypatch.setattr(systemd, "run", lambda *_, **__: "NeedDaemonReload=no")
    monkeypatch.setattr(needrestart, "exempt_units", lambda: None)
    return tmp_path / "timers/stamp-polity-job@backup.timer"


def add(job):
    TIMERS.install(TIMERS.plan([job]))


@pytest.mark.parametrize(
    ("had_option", "is_active", "is_kept"), [(False, True, False), (True, False, False), (True, True, True)]
)
def test_add_keeps_only_the_stamp_of_a_timer_that_already_catches_up(
    stamp, monkeypatch, had_option, is_active, is_kept
):
    add(JOB._replace(catches_up=had_option))
    timer_stamp.write(UNITS, 1000)
    monkeypatch.setattr(JobUnits, "is_active", lambda _: is_active)
    add(JOB._replace(argv=("false",)))
    assert (stamp.stat().st_mtime == 1000) == is_kept
    add(JOB._replace(catches_up=False))
    assert not stamp.exists()


def test_add_changes_nothing_if_it_cannot_write_the_stamp(stamp):
    stamp.parent.touch()
    with pytest.raises(Unfit, match="which --catch-up needs"):
        add(JOB)
    assert UNITS.definition() is None


@pytest.mark.parametrize(("started_after_s", "is_catch_up"), [(-0.5, False), (0.5, True)])
@pytest.mark.parametrize("code", [0, 143])
def test_a_run_catches_up_if_its_timer_started_late(stamp, monkeypatch, started_after_s, is_catch_up, code):
    due = int(time.time()) // 60 * 60
    monkeypatch.setattr(timer_stamp, "time", lambda: due + 30)
    monkeypatch.setattr(timer_stamp, "monotonic", lambda: 130)
    started = f"ActiveEnterTimestampMonotonic={(100 + started_after_s) * 1e6:.0f}"
    monkeypatch.setattr(systemd, "run", lambda *_, **__: started)
    seen = []

    def run(job_runner):
        seen.append((job_runner.spec.slot.is_catch_up, stamp.stat().st_mtime))
        return code

    monkeypatch.setenv("CRON_TZ", "")  # the runner sets it
    monkeypatch.setattr(JobRunner, "run_and_forward", run)
    monkeypatch.setattr(run_spec, "current_datetime", lambda zone: datetime.fromtimestamp(due + 30, zone))
    assert supervise.supervise.main(JOB.args(), standalone_mode=False) == code
    assert seen == [(is_catch_up, due - 1)]
    assert stamp.stat().st_mtime == (due - 1 if code else due)

"""What the rest of a crontab does to a job, and what polity reports about its entry."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from polity_cli.cli.jobs.from_cron import from_cron
from polity_cli.core.config.settings import load
from polity_cli.doctor import jobs as doctor
from polity_cli.errors import Unfit
from polity_cli.jobs.definitions import environment
from polity_cli.jobs.inventory import added_jobs
from polity_cli.jobs.schedulers.choice import CRONTAB, stored_job
from polity_cli.jobs.schedulers.cron import checks, cron_scheduler, recent_crontab
from polity_cli.jobs.schedulers.cron.entry_schedule import entry_schedule
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.cron.recent_crontab import RecentCrontab
from polity_cli.system import crontab
from tests.jobs.cron_node import add, polity

pytestmark = pytest.mark.usefixtures("cron_node")


def failures():
    """Return what a new agent reports about each job."""
    CRONTAB._recent = RecentCrontab()
    return {work.role: work.failure for work in added_jobs(load())}


def forbid(home):
    (home / "bin/crontab").write_text("#!/bin/sh\necho 'You are not allowed to use this program'; exit 1\n")


@pytest.fixture
def calls(monkeypatch):
    """The arguments of each call of crontab(1)."""
    calls, run = [], crontab._run_crontab
    monkeypatch.setattr(crontab, "_run_crontab", lambda *args: calls.append(args[0]) or run(*args))
    return calls


def test_only_a_path_with_other_directories_comes_first():
    assert environment.search_path("/usr/bin:/bin") == environment.search_path("") == environment.PATH
    assert environment.search_path("/own:/bin") == f"/own:/bin:{environment.PATH}"


def test_a_program_is_looked_up_in_the_path_above_the_entry(home, tmp_path):
    (tmp_path / "helper").write_text("#!/bin/sh\n")
    (tmp_path / "helper").chmod(0o755)
    assert add("helper")["exit_code"] == 127
    (home / "crontab").write_text(f"PATH={tmp_path}\n")
    entry = add("helper")["crontab"]
    assert failures() == {"poller": ""}
    (home / "crontab").write_text(f"{entry}\nPATH={tmp_path}\n")
    assert failures() == {"poller": "its program is missing or not executable"}


@pytest.mark.parametrize("dry_run", [(), ("--dry-run",)])
@pytest.mark.parametrize(
    ("text", "said"),
    [("HOME=/tmp\n", "--chdir /tmp"), ("CRON_TZ=Pacific/Chatham\n", "CRON_TZ"), ("A=1\\r\n", "sed")],
)
def test_a_new_job_is_refused_in_a_crontab_that_would_break(home, text, said, dry_run):
    (home / "crontab").write_text(text)
    assert said in add(*dry_run, "true")["hint"]
    assert ((home / "crontab").read_text(), stored_job("poller")) == (text, None)


def test_the_hint_for_carriage_returns_works_and_other_backslashes_stay(home):
    line = "0 1 * * * tr -d '\\r' <in >out"
    (home / "crontab").write_text(f"SHELL=/bin/bash\\r\n{line}\n")
    command = add()["hint"].split("`")[1].removesuffix("| crontab -")
    (home / "crontab").write_bytes(subprocess.check_output(command, shell=True))
    entry = add()["crontab"]
    assert (home / "crontab").read_text() == f"SHELL=/bin/bash\n{line}\n{entry}\n"


@pytest.mark.parametrize(
    ("line", "written"),
    [
        ("0/15 1,3/2 * jan/3 *", "0-59/15 1,3-23/2 * jan-12/3 *"),
        ("*/5 * */2 * *", "*/5 * 1-31/2 * *"),
        ("0 3 * * 7", "0 3 * * 0"),
        ("0 3 * * fri-sun", "0 3 * * 0,5,6"),
        ("0 3 * * 1/2", "0 3 * * 0,1,3,5"),
        ("0 3 1 * 0-6", "0 3 * * *"),
        ("0 3 1-7 * */7", "0 3 1-7 * */7"),
        ("0 3 */2 * mon", "0 3 */2 * mon"),
    ],
)
def test_a_schedule_is_written_so_that_all_crons_read_it_alike(line, written):
    assert entry_schedule(line) == written
    assert add(at=line)["crontab"].startswith(f"{written} ")
    assert failures() == {"poller": ""}


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("#{entry}", "has no entry"),
        ("1{entry}", "has another schedule"),
        ("HOME={home}/bin\n{entry}", "below a HOME line"),
        ("CRON_TZ=Pacific/Chatham\n{entry}", "below a CRON_TZ line"),
    ],
)
def test_the_report_shows_a_changed_entry_before_its_run_is_missed(home, monkeypatch, text, said):
    monkeypatch.setattr(checks, "is_cronie", lambda: True)
    entry = add()["crontab"]
    (home / "crontab").write_text(text.format(entry=entry, home=home) + "\n")
    assert said in failures()["poller"]


def test_an_unreadable_crontab_is_no_missing_entry(home):
    add()
    forbid(home)
    assert failures() == {"poller": ""}
    assert ["cannot check its entry" in finding.text for finding in doctor.check_jobs()] == [True]


def test_an_agent_reads_the_crontab_once_a_minute_and_ignores_an_outdated_copy(home, monkeypatch, calls):
    add()
    agents_copy, now_s = RecentCrontab(), 0.0
    monkeypatch.setattr(recent_crontab, "monotonic", lambda: now_s)

    def report():
        CRONTAB._recent = agents_copy
        calls.clear()
        return {work.role: work.failure for work in added_jobs(load())}, len(calls)

    assert report() == ({"poller": ""}, 1)
    os.utime(home / ".local/state/polity/jobs/.edited", (1, 1))  # file times are coarse
    add(role="new")
    polity("job", "remove", "poller")
    now_s = 59.0
    assert report() == ({"new": ""}, 0)
    (home / "crontab").write_text("")
    now_s = 60.0
    assert report() == ({"new": "the crontab has no entry for it"}, 1)


def test_an_agent_reads_no_crontab_for_a_user_who_has_never_had_a_job_there(calls):
    assert (failures(), calls) == ({}, [])


def test_doctor_reads_the_crontab_and_tries_the_program_once(monkeypatch, calls):
    for role in "abc":
        add(role=role)
    tried = []
    monkeypatch.setattr(cron_scheduler, "why_broken", lambda program, _: tried.append(program) or "")
    calls.clear()
    assert len(list(doctor.check_jobs())) == 3
    assert (calls, len(tried)) == ([["-l"]], 1)


@pytest.mark.parametrize("has_new_job", [False, True])
def test_after_a_new_host_name_the_reported_command_repairs_the_job(monkeypatch, has_new_job):
    add()
    monkeypatch.setattr(os, "uname", lambda: os.uname_result(("Linux", "renamed", "", "", "")))
    if has_new_job:
        add(role="new")
    command = failures()["poller"].split("`")[1]
    assert [finding for finding in doctor.check_jobs() if command in "".join(map(str, finding))]
    subprocess.run(command, shell=True, check=True)
    assert failures()["poller"] == ""


def test_cron_mails_about_a_missing_definition_only_while_the_entry_exists(home):
    add()
    shutil.rmtree(JobFile("poller").folder)
    with pytest.raises(Unfit, match="has no definition"):
        from_cron.callback("poller", None)
    (home / "crontab").write_text("")
    assert from_cron.callback("poller", None) == 0


def test_an_entry_without_a_definition_is_reported_and_can_be_removed(home):
    add()
    shutil.rmtree(JobFile("poller").folder)
    assert "has no definition" in failures()["poller"]
    assert list(CRONTAB.not_exported()) == ["the job poller, whose entry in your crontab has no definition"]
    assert polity("job", "remove", "poller")["outcome"] == "removed"
    assert (home / "crontab").read_text() == ""


def test_removal_fails_if_the_entry_stays(home):
    add()
    forbid(home)
    answer = polity("job", "remove", "poller")
    assert (answer["exit_code"], "was not removed" in answer["error"]) == (8, True)
    assert stored_job("poller") is not None


@pytest.mark.parametrize("is_from_earlier_release", [False, True])
def test_a_waiting_runner_outlives_a_change_but_not_a_removal(is_from_earlier_release):
    add()
    if is_from_earlier_release:
        path = Path(JobFile("poller").path)
        stored = json.loads(path.read_text())
        path.write_text(json.dumps({key: stored[key] for key in ("args", "env")}))
    waiting = stored_job("poller")
    add("false", at="@hourly")
    CRONTAB.check_still_added(waiting)
    polity("job", "remove", "poller")
    add()
    with pytest.raises(Unfit, match="was removed"):
        CRONTAB.check_still_added(waiting)


def test_an_export_names_the_crontabs_variables_without_their_values(home):
    (home / "crontab").write_text("PATH=/own:/bin\nWORD=s3cret\n")
    add()
    add(role="other")
    assert list(CRONTAB.not_exported()) == ["your crontab: PATH, WORD, for poller, other"]


def test_a_new_option_is_stored_where_the_previous_release_ignores_it():
    add("--shared-output", "true")
    assert stored_job("poller").shares_output
    assert "--shared-output" not in json.loads(Path(JobFile("poller").path).read_text())["args"]
    assert "omits --shared-output" in add()["error"]

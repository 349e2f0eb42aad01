"""Jobs in a crontab, without a cluster. `tests/real/hosts/test_cron_jobs.py` has real cron."""

import json
import os
import shlex
import signal
import stat
from pathlib import Path

import pytest

from polity_cli.cli.jobs import options as job_options
from polity_cli.cli.jobs import remove as job_remove
from polity_cli.core.transport.agent_socket import RunningAgent
from polity_cli.doctor import jobs as doctor
from polity_cli.jobs import inventory
from polity_cli.jobs.definitions import schedule
from polity_cli.jobs.schedulers import choice
from polity_cli.jobs.schedulers.choice import CRONTAB, find_job, stored_job
from polity_cli.jobs.schedulers.cron import checks, cron_scheduler
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.system import crontab, systemd
from polity_cli.system.clock import time
from tests.jobs.cron_node import add, polity

OTHERS = "MAILTO=ops\n# mine\n0 1 * * * tidy\n"
NOBODY = 65534
pytestmark = pytest.mark.usefixtures("cron_node")


def test_a_job_is_added_changed_and_removed_without_touching_other_lines(home):
    (home / "crontab").write_text(OTHERS)
    assert add("--dry-run", "true")["has_changes"]
    assert ((home / "crontab").read_text(), CRONTAB.names()) == (OTHERS, [])
    answer = add()
    assert answer["outcome"] == "added"
    assert (home / "crontab").read_text() == f"{OTHERS}{answer['crontab']}\n"
    assert add()["outcome"] == "unchanged"
    other = add(role="poller-2")["crontab"]
    changed = add(at="@hourly")["crontab"]
    assert (home / "crontab").read_text() == f"{OTHERS}{changed}\n{other}\n"
    assert changed.startswith("0 * * * * ")
    assert polity("job", "remove", "poller")["outcome"] == "removed"
    assert (home / "crontab").read_text() == f"{OTHERS}{other}\n"
    assert not os.path.exists(JobFile("poller").folder)


def test_the_history_knows_when_the_job_had_which_schedule(home):
    add("--dry-run", "true")
    assert not list(home.rglob(".history"))
    for at in ("0 3 * * *", "0 3 * * *", "@hourly"):
        add(at=at)
    polity("job", "remove", "poller")
    add(at="@hourly")
    (path,) = home.rglob(".history/*/schedules/poller")
    lines = [json.loads(line)["line"] for line in path.read_text().strip().split("\n")]
    assert lines == ["0 3 * * *", "@hourly", "", "@hourly"]


def test_the_entry_is_short_and_only_a_private_file_has_the_command_and_the_values(home):
    argv = ("echo", "100%", "'\"\\", "a\nb", "\udcff", "x" * 2000)
    entry = add("--env", "TOKEN=s3cret ", "--", *argv, role="50% d'été")["crontab"]
    file = JobFile.of("50% d'été")
    assert shlex.split(entry)[-3:] == ["job", "from-cron", file.name]
    assert "s3cret" not in entry
    assert (file.definition().argv, file.definition().variables) == (argv, {"TOKEN": "s3cret "})
    assert [stat.S_IMODE(os.stat(path).st_mode) for path in (file.folder, file.path)] == [0o700, 0o600]


def test_the_users_redirection_is_kept_and_an_entry_that_does_more_is_left_alone(home):
    entry = add()["crontab"]
    (home / "crontab").write_text(f"{entry} 2>&1 | logger\n")
    assert add(at="@daily")["crontab"].endswith("from-cron poller 2>&1 | logger")
    (home / "crontab").write_text(f"{entry}; tidy\n")
    for answer in (add(), polity("job", "remove", "poller")):
        assert "line 1 of your crontab does more" in answer["error"]
    assert (home / "crontab").read_text() == f"{entry}; tidy\n"
    assert stored_job("poller").schedule.line == "@daily"


def test_another_tools_label_never_claims_the_entry(home):
    (home / "crontab").write_text("#Ansible: gone\n")
    entry = add()["crontab"]
    assert (home / "crontab").read_text() == f"{entry}\n"


def test_a_crontab_that_cannot_be_written_leaves_the_job_as_it_was(home):
    add()
    (home / "read-only").touch()
    assert "nothing was changed" in add(at="@daily")["error"]
    assert "nothing was changed" in add(role="new")["error"]
    assert (stored_job("poller").schedule.line, stored_job("new")) == ("0 3 * * *", None)


def test_an_interrupted_removal_is_finished_by_the_next_one(home, monkeypatch):
    add("--env", "TOKEN=s3cret", "true")
    retired = []

    def retire(invocation, role, options):
        retired.append(role)
        invocation.interruption.signal = signal.SIGINT if len(retired) == 1 else 0
        return True, "Retired."

    monkeypatch.setattr(job_remove, "retire", retire)
    assert polity("job", "remove", "poller")["hint"] == "run the same command again"
    assert (stored_job("poller"), (home / "crontab").read_text()) == (None, "")
    assert "s3cret" not in Path(JobFile("poller").removal_note).read_text()
    assert polity("job", "remove", "poller")["retired"]
    assert polity("job", "remove", "poller")["outcome"] == "not_added"
    assert retired == ["poller", "poller"]


def test_the_owner_of_a_crontab_is_stored_as_root_but_is_not_root_in_memory():
    assert "--user" not in add()["line"]
    assert stored_job("poller").user is None
    assert "--user=root" in json.loads(Path(JobFile("poller").path).read_text())["args"]


def test_hosts_that_share_a_home_directory_have_their_own_definitions(monkeypatch):
    add()
    with monkeypatch.context() as patch:
        other_host = os.uname_result(("Linux", "other", "", "", ""))
        patch.setattr(os, "uname", lambda: other_host)
        assert add("false")["outcome"] == "added"
        polity("job", "remove", "poller")
    assert stored_job("poller").argv == ("true",)


def test_cron_is_required_but_may_be_stopped(monkeypatch):
    monkeypatch.setattr(cron_scheduler, "is_cron_running", lambda: False)
    assert "cron is not running" in add()["stderr"]
    monkeypatch.setattr(crontab, "which", lambda _: None)
    answer = add(role="new")
    assert (answer["exit_code"], stored_job("new")) == (8, None)
    assert "`polity run --slot`" in answer["hint"]
    assert polity("job", "remove", "poller")["outcome"] == "removed"


def test_a_name_that_the_other_scheduler_has_is_refused(tmp_path, monkeypatch):
    (tmp_path / "polity-job@backup.service").touch()
    assert "with a systemd timer" in add(role="backup")["error"]
    add()
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(systemd, "is_running", lambda: True)
    assert "already a job in root's crontab" in add()["error"]


@pytest.fixture
def as_root_beside_nobody(tmp_path, monkeypatch):
    """Makes the test root, on a node where the user nobody has the job `poller`."""
    expanduser = os.path.expanduser
    monkeypatch.setattr(
        os.path, "expanduser", lambda path: expanduser(path.replace("~nobody", str(tmp_path)))
    )
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    path = Path(JobFile("poller", str(tmp_path)).path)
    path.parent.mkdir(parents=True)
    path.touch()


@pytest.mark.usefixtures("as_root_beside_nobody")
def test_root_is_told_about_the_jobs_of_the_agents_user(monkeypatch):
    monkeypatch.setattr(choice, "ask_presence", lambda _: RunningAgent(uid=NOBODY))
    for answer in (add(), polity("job", "run", "poller"), polity("job", "remove", "poller")):
        assert answer["hint"] == "run this command as nobody"
    answer = add(role="other")
    assert answer["outcome"] == "added"
    assert "runs as nobody and cannot read root's jobs" in answer["stderr"]


@pytest.mark.usefixtures("as_root_beside_nobody")
def test_the_files_of_any_other_user_do_not_affect_root():
    assert polity("job", "remove", "poller")["outcome"] == "not_added"
    answer = add()
    assert answer["outcome"] == "added"
    assert "cannot read" not in answer["stderr"]


def test_only_the_agents_user_has_a_crontab_job_and_it_takes_no_user_option(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: NOBODY)
    assert add("--user", "root", "true")["hint"] == "omit --user"
    monkeypatch.setattr(choice, "ask_presence", lambda _: RunningAgent(uid=0))
    assert add()["error"] == "only root can add a job on this node"
    monkeypatch.setattr(choice, "ask_presence", lambda _: None)
    assert "`polity agent --install`" in add()["hint"]
    assert CRONTAB.names() == []


@pytest.mark.parametrize("text", ["", "[]", '{"args": 1}', '{"args": ["--"], "env": []}'])
def test_a_damaged_file_is_reported_and_can_be_replaced(text):
    add()
    Path(JobFile("poller").path).write_text(text)
    assert ["is damaged" in finding.text for finding in doctor.check_jobs()] == [True]
    assert add()["outcome"] == "added"


def failure_after(monkeypatch, seconds, up_s=1e6):
    now_s = time() + seconds
    with monkeypatch.context() as patch:
        patch.setattr(checks, "time", lambda: now_s)
        patch.setattr(checks, "boottime_s", lambda: up_s)
        return inventory.report_of(*find_job("poller")).failure


def test_the_report_shows_that_cron_did_not_start_the_job(monkeypatch):
    add(at="* * * * *")
    assert failure_after(monkeypatch, 40) == ""
    assert failure_after(monkeypatch, 110) == "cron did not start it at its last time"
    assert failure_after(monkeypatch, 110, up_s=60) == "", "the machine was off"


def test_only_the_machines_time_zone_works(monkeypatch):
    monkeypatch.setattr(schedule, "zone_name", lambda: "Europe/Berlin")
    assert "omit --time-zone" in add("--time-zone", "Asia/Tokyo", "true")["hint"]
    assert add("--time-zone", "Europe/Paris", "true")["outcome"] == "added"
    monkeypatch.setattr(checks, "zone_name", lambda: "Asia/Tokyo")
    assert failure_after(monkeypatch, 0) == "its time zone is no longer this machine's"


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("0 3 * * * true job from-cron poller", "poller runs at"),
        ("# 0 3 * * * true job from-cron poller", "has no entry for it"),
        ("0 4 * * * true job from-cron poller", "has another schedule"),
        ("0 3 * * * /gone/polity job from-cron poller", "does not start"),
    ],
)
def test_doctor_reads_the_crontab(home, line, said):
    add()
    (home / "crontab").write_text(f"{line}\n")
    assert [said in finding.text for finding in doctor.check_jobs()] == [True]


def test_a_repeated_add_drops_no_option_unasked(monkeypatch):
    add("--env", "WORD=s3cret", "--retries", "2", "true")
    refused = add(at="@hourly")
    assert ("omits --env WORD, --retries 2" in refused["error"], "s3cret" in str(refused)) == (True, False)
    changed = polity(*shlex.split(refused["hint"].split("`")[1])[1:])
    assert changed["differences"] == ["changed --at from '0 3 * * *' to @hourly"]
    assert stored_job("poller").env == ("WORD=s3cret",)
    assert add("--replace", "true", at="@hourly")["differences"] == [
        "removed --retries 2",
        "removed --env WORD",
    ]

    monkeypatch.setattr(job_options, "zone_name", lambda: "Asia/Tokyo")
    monkeypatch.setattr(schedule.Schedule, "has_local_zone", lambda *_: True)
    assert add(at="@hourly")["outcome"] == "changed", "cron follows the machine to its new time zone"

"""`polity job apply` in a crontab, without a cluster. `tests/real/hosts/test_apply.py` has real hosts."""

import os
import pwd
import shlex
import signal
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.group import cli
from polity_cli.cli.jobs import remove as job_remove
from polity_cli.errors import NoQuorum
from polity_cli.jobs import double_runs
from polity_cli.jobs.schedulers.choice import CRONTAB, stored_job
from polity_cli.jobs.schedulers.cron import cron_scheduler
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.system import crontab
from tests.jobs.cron_node import add, polity

pytestmark = pytest.mark.usefixtures("cron_node")

USER = pwd.getpwuid(os.geteuid()).pw_name
POLLER = "# polity: poller --max-runtime 50\n* * * * * poll-queue\n"
DUMP = "# polity: dump --retries 2\n0 3 * * * pg_dump app >dump-$(date +\\%F).sql\n"


@pytest.fixture
def apply(home):
    def apply(text, *options):
        (home / "jobs.cron").write_text(text)
        return polity("job", "apply", str(home / "jobs.cron"), *options)

    return apply


@pytest.fixture
def writes(monkeypatch):
    texts = []

    def write(old, new):
        texts.append(new)
        crontab.write_crontab(old, new)

    monkeypatch.setattr(cron_scheduler, "write_crontab", write)
    return texts


def outcomes(answer):
    return {job["role"]: job["outcome"] for job in answer["jobs"]}


def test_an_entry_becomes_the_job_that_add_would_store(apply, home):
    answer = apply(f"SHELL=/bin/bash\nHOME={home}/bin\nLOGNAME=x\nMAILTO=a@example.com, b\n{DUMP}")
    assert (answer["changed"], outcomes(answer)) == (True, {"dump": "added"})
    env = ["SHELL=/bin/bash", f"HOME={home}/bin", "MAILTO=a@example.com, b"]
    words = [f"--env={each}" for each in env] + ["--chdir", f"{home}/bin", "--mail-to", "a@example.com,b"]
    script = "pg_dump app >dump-$(date +%F).sql"
    assert add(*words, "--retries=2", "--replace", "--shell", script, role="dump")["outcome"] == "unchanged"


def test_each_job_gets_a_line_without_the_values_of_variables(apply, home):
    def lines(text, *options):
        done = CliRunner().invoke(cli, ["job", "apply", "-", *options], input=text)
        assert "s3cret" not in done.output
        return done.stdout.splitlines()

    assert lines(POLLER + DUMP, "--dry-run") == ["poller: would be added", "dump: would be added"]
    assert (CRONTAB.names(), (home / "crontab").exists()) == ([], False)
    lines(f"{POLLER}TOKEN=s3cret1\n{DUMP}")
    changed = f"{POLLER}TOKEN=s3cret2\n{DUMP.replace(' --retries 2', '')}"
    assert lines(changed) == [
        "poller: unchanged",
        "dump: changed; removed --retries 2; changed the value of --env TOKEN",
    ]
    assert not apply(changed)["changed"]
    assert lines(POLLER) == ["poller: unchanged", "dump: not in file; --prune removes it"]
    assert lines(POLLER, "--prune", "--dry-run")[1] == "dump: would be removed"
    assert CRONTAB.names() == ["dump", "poller"]


def test_the_crontab_is_written_once_and_other_lines_stay(apply, home, writes):
    (home / "crontab").write_text("0 4 * * * tidy\n")
    apply(POLLER + DUMP)
    answer = apply(POLLER.replace("poller", "a") + DUMP.replace("dump --", "b --"), "--prune")
    assert outcomes(answer) == {"a": "added", "b": "added", "poller": "removed", "dump": "removed"}
    names = [[line.split()[-1] for line in text.splitlines()] for text in writes]
    assert names == [["tidy", "poller", "dump"], ["tidy", "a", "b"]]
    assert not os.path.exists(JobFile("dump").folder)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("# polity: poller\n@daily other", "line 2 has the name poller too"),
        ("# polity: two words\n@daily true", "more than a name and options"),
        ("# polity: a --at @hourly\n@daily true", "--at or --shell"),
        ("# polity: a --shell other\n@daily true", "--at or --shell"),
        ("# polity: a --retrys 2\n@daily true", "--retries"),
        ("# polity: a --help\n@daily true", "No such option"),
        ("# polity: a --env-file /missing\n@daily true", "cannot read /missing"),
        ("# polity: a --catch-up\n@daily true", "cannot catch up"),
        ("# polity: a\n61 * * * * true", "not a valid minute"),
        ("# polity: a\n@daily nobody tidy", "--user nobody"),
        ("SHELL=/bin/bash\n# polity: a\n@daily a | b", "add --pipefail"),
        ("SHELL=/bin/fish\n# polity: a --pipefail\n@daily a | b", "may not have pipefail"),
        ("SHELL=/missing\n# polity: a\n@daily true", "/missing"),
        ("HOME=/missing\n# polity: a\n@daily true", "/missing does not exist"),
        ("CRON_TZ=Pacific/Chatham\n# polity: a\n@daily true", "CRON_TZ is Pacific/Chatham"),
        ("MAILTO=-oQ/tmp\n# polity: a\n@daily true", "cannot mail to"),
    ],
)
def test_one_faulty_entry_keeps_the_whole_file_from_being_applied(apply, text, words):
    answer = apply(f"{POLLER}{text}\n")
    (error,) = answer["errors"]
    assert error.startswith(f"line {3 + text.count('\n')}: ")
    assert words in error
    assert (answer["exit_code"], answer["changed"], CRONTAB.names()) == (2, False, [])


def test_the_errors_of_all_stages_are_reported_together_in_the_order_of_their_lines(apply, home):
    (home / "crontab").write_text("@daily poll-queue\n")
    answer = apply(f"{POLLER}# polity: a\n@daily a | b\n@daily x\n# polity: b\n@daily c | d\n")
    assert [error.partition(":")[0] for error in answer["errors"]] == ["line 2", "lines 4, 7", "line 5"]
    assert "lines 4, 7: this is a pipeline" in answer["stderr"]


def test_an_entrys_error_does_not_hide_that_its_name_is_used_twice(apply):
    errors = apply("# polity: a\n@daily x | y\n# polity: a\n@daily true\n")["errors"]
    assert [error[:26] for error in errors] == ["line 2: this is a pipeline", "line 4: line 2 has the nam"]


def test_an_endless_file_is_refused():
    assert "larger than" in polity("job", "apply", "/dev/zero")["error"]


@pytest.mark.parametrize(("option", "status"), [("--pipefail", 1), ("--no-pipefail", 0)])
def test_the_comment_decides_whether_a_pipeline_fails(apply, option, status):
    assert "pipe" not in apply(f"SHELL=/bin/sh\n# polity: a {option}\n@daily false | true\n")["stderr"]
    assert subprocess.run(stored_job("a").argv).returncode == status


def test_the_comment_overrides_the_variables_above_it(apply, home):
    (home / "secrets").write_text("A=file\nB=file\n")
    apply(
        "A=above\nB=above\nHOME=/\n# polity: a --env B=own --env-file ~/secrets --chdir /tmp\n@daily true\n"
    )
    assert (stored_job("a").variables, stored_job("a").chdir) == (
        {"A": "file", "B": "own", "HOME": "/"},
        "/tmp",
    )


@pytest.mark.parametrize(
    ("above", "options", "mail_to"),
    [
        ("", "", USER),
        ('MAILTO=""', "", ""),
        ("MAILTO=team", "--mail-to boss", "boss"),
        ("MAILTO=team", "--private-output", None),
        ("MAILTO=", "--private-output", ""),
    ],
)
def test_the_mail_goes_where_cron_would_send_it(apply, above, options, mail_to):
    apply(f"{above}\n# polity: a {options}\n@daily true\n")
    assert stored_job("a").mail_to == mail_to


@pytest.mark.parametrize(
    "line",
    [
        "0 3 * * * pg_dump app >dump-$(date +\\%F).sql",
        "@hourly\tpg_dump  app >dump-$(date +\\%F).sql 2>&1 # old",
    ],
)
def test_a_command_that_the_crontab_still_runs_is_refused(apply, home, line):
    (home / "crontab").write_text(f"{line}\n")
    (error,) = apply(POLLER + DUMP)["errors"]
    assert f"line 4: dump would run twice, because your crontab still has `{line}`" in error
    (home / "crontab").write_text(f"#{line}\n@daily pg_dump other\n")
    answer = apply(POLLER + DUMP)
    assert (answer["outcome"], "twice" in answer["stderr"]) == ("applied", False)


def test_a_wrapped_command_in_the_crontab_gets_a_warning(apply, home):
    (home / "crontab").write_text("* * * * * cronic poll-queue >/dev/null\n")
    assert "line 2: poller may run twice" in apply(POLLER)["stderr"]


def test_a_system_crontab_counts_for_its_user(apply, monkeypatch):
    tables = {"/etc/crontab": "* * * * * someone poll-queue\n"}
    monkeypatch.setattr(double_runs, "read", lambda path: tables.get(path, ""))
    assert apply(POLLER)["errors"] == []
    tables["/etc/crontab"] += f"* * * * * {USER} poll-queue\n"
    assert "/etc/crontab still has" in apply(POLLER)["errors"][0]


def test_a_new_name_for_an_existing_job_needs_prune(apply, home):
    add("--", f"{home}/bin/crontab", "-l", at="0 0 * * *", role="old")
    renamed = "# polity: new\n@daily ~/bin/crontab -l\n"
    assert "the job old has the same schedule and command" in apply(renamed)["errors"][0]
    assert apply(renamed.replace("@daily", "@hourly"), "--dry-run")["errors"] == []
    assert outcomes(apply(renamed, "--prune")) == {"new": "added", "old": "removed"}


def test_prune_leaves_a_running_job_and_those_of_another_cluster(apply, monkeypatch):
    apply(DUMP)
    add("--namespace", "other", "true", role="foreign")
    with monkeypatch.context() as patch:
        patch.setattr(CRONTAB, "is_running", lambda role: True)
        refusal = apply(POLLER, "--prune")
    assert refusal["exit_code"] == 3
    assert refusal["error"].startswith("nothing was changed, because the job dump is running")
    assert CRONTAB.names() == ["dump", "foreign"]
    assert outcomes(apply(POLLER, "--prune")) == {"poller": "added", "dump": "removed"}


def test_the_history_knows_the_schedules_of_applied_and_pruned_jobs(apply, home):
    apply(DUMP)
    apply(POLLER, "--prune")
    lines = {path.name: len(path.read_text().strip().split("\n")) for path in home.rglob("schedules/*")}
    assert lines == {"dump": 2, "poller": 1}


def test_an_interrupted_command_is_finished_by_the_next_one(apply, home, monkeypatch):
    def die(*_):
        raise MemoryError

    with monkeypatch.context() as patch:
        patch.setattr(cron_scheduler, "write_crontab", die)
        with pytest.raises(MemoryError):
            apply(POLLER + DUMP)
    assert outcomes(apply(POLLER + DUMP)) == {"poller": "changed", "dump": "changed"}
    assert (home / "crontab").read_text().count("from-cron") == 2

    retired = []

    def retire(invocation, role, options):
        retired.append(role)
        invocation.interruption.signal = signal.SIGINT if len(retired) == 1 else 0
        return True, "Retired."

    monkeypatch.setattr(job_remove, "retire", retire)
    assert apply(POLLER, "--prune")["exit_code"] == 130
    assert outcomes(apply(POLLER, "--prune")) == {"poller": "unchanged", "dump": "removed"}
    assert (retired, apply(POLLER, "--prune")["changed"]) == (["dump", "dump"], False)


def test_a_missing_quorum_is_awaited_and_reported_once(apply, monkeypatch):
    tries = []

    def connect(_):
        tries.append(1)
        raise NoQuorum("nobody answers")

    monkeypatch.setattr(Invocation, "connect", connect)
    answer = apply(POLLER + DUMP)
    assert (answer["changed"], tries, answer["stderr"].count("nobody answers")) == (True, [1], 1)


def test_the_file_in_the_guide_can_be_applied(apply):
    guide = (Path(__file__).parents[2] / "docs/guides/jobs.md").read_text()
    text = guide.partition("```crontab\n")[2].partition("```")[0]
    assert outcomes(apply(text)) == {"poller": "added", "dump": "added"}
    assert "pipefail" in shlex.join(stored_job("dump").argv)

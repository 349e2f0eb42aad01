"""A job's units and its saved output, in folders of the test."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from polity_cli.agent.jobs import output_topics
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.group import cli
from polity_cli.cli.jobs import add as job_add
from polity_cli.core.config.settings import load
from polity_cli.jobs import admission
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.inventory import added_jobs, problems_of
from polity_cli.jobs.results import output
from polity_cli.jobs.results.output import KEPT_ATTEMPTS, Output, OutputState
from polity_cli.jobs.schedulers.choice import TIMERS
from polity_cli.jobs.schedulers.timers import install, unit_files
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system import systemd
from polity_cli.system.unit_files import apply
from tests.support import releases
from tests.support.commands import NO_AGENT
from tests.support.shapes import mismatches

SETTINGS = load(environ={"POLITY_CONFIG": "/dev/null"})  # no fixture hides this machine's files yet
JOB = JobDefinition(
    "backup", ("true", "secret"), Schedule("0 3 * * *", "UTC"), {"retries": "2"}, since=1 << 30
)
SLOT = "2026-11-24T03:00Z+try2"
ODD = ("%H", "$HOME", ";", "", "--", "--user=x", "a\\%b\\\\", "'\"", "é")


@pytest.fixture(autouse=True)
def _folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(systemd, "FOLDER", str(tmp_path))
    monkeypatch.setattr(systemd, "is_running", lambda: False)
    monkeypatch.setattr(unit_files, "OUTPUT_FOLDER", str(tmp_path / "output"))


def write(job: JobDefinition) -> None:
    apply(install.plan(JobUnits.of(job.role), job, ["/usr/bin/polity"]))


def ask(slot: object = SLOT, role: object = "backup", token: str | None = "t0ken") -> Output:
    topic = output_topics(SETTINGS._replace(rpc_auth=token))["output"]
    return Output.of(topic.answer({"role": role, "slot": slot}))


def test_a_job_is_read_as_it_was_written() -> None:
    argv = "echo", *ODD, "\nExecStart=x", "\udcff"
    odd = JOB._replace(argv=argv, env=("A=--", "B=%n\n"), chdir="/a b", with_service="--", env_id=1)
    jobs = [
        odd._replace(role=role, has_cron_environment=role < "a", catches_up=role > "a")
        for role in ("a b", "a_b", "a/b", "..", "--", "%n", "日" * 40)
    ]
    for job in jobs:
        write(job)
    assert [JobUnits.of(job.role).definition() for job in jobs] == jobs


@pytest.mark.parametrize(
    "job",
    [
        JOB,
        JOB._replace(catches_up=True, shares_output=True),
        JOB._replace(role="-n", argv=("/bin/sh", "-c", "-a | b"), has_cron_environment=True),
        JOB._replace(argv=("/bin/sh", "-c", "a"), env=("SHELL=/bin/bash", "A=--"), is_private=True),
        JOB._replace(argv=("/bin/sh", "-c", ""), options={"stop_signal": "2", "reason": "--", "linger": "0"}),
        JOB._replace(argv=("echo", *ODD), user="1", chdir="/a b", with_service="-db", options={"reason": ""}),
    ],
)
def test_the_printed_command_adds_the_same_job(job: JobDefinition, monkeypatch: pytest.MonkeyPatch) -> None:
    assert added_by(job.add_args(), monkeypatch) == job._replace(since=0)


def added_by(words: list[str], monkeypatch: pytest.MonkeyPatch) -> JobDefinition:
    added = []
    monkeypatch.setattr(job_add, "_carry_out", lambda _, __, job, **___: added.append(job) or Answer({}))
    for name in [name for name in os.environ if name.startswith(("POLITY_", "SERF_"))]:
        monkeypatch.delenv(name)
    done = CliRunner().invoke(cli, words, catch_exceptions=False)
    assert added, done.output
    return added[0]


@pytest.mark.slow
def test_a_job_of_the_first_release_keeps_its_units(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    job = JOB._replace(argv=("/bin/sh", "-c", "a | b"), user="root", is_private=True)
    script = f"""
import json
from polity_cli.jobs.unit_files import Definition, JobUnits
from polity_cli.jobs.schedule import Schedule
print(json.dumps(JobUnits.of("backup").files(Definition{job[:7]!r}, ["/usr/bin/polity"])))
"""
    source = releases.exported(releases.V0_1_0, tmp_path)
    old = json.loads(subprocess.check_output([sys.executable, "-c", script], cwd=source))
    for path, text in old.items():
        (tmp_path / os.path.basename(path)).write_text(text)
    units = JobUnits.of("backup")
    printed = units.definition().add_args()
    for words in (printed, [word for word in printed if word != "--no-cron-environment"]):
        again = added_by(words, monkeypatch)._replace(since=job.since)
        assert list(units.files(again, ["/usr/bin/polity"]).values()) == list(old.values())
    assert added_by([*words, "--cron-environment"], monkeypatch).has_cron_environment


@pytest.mark.slow
def test_a_job_has_the_units_of_the_latest_release(tmp_path: Path) -> None:
    stored = JOB._replace(user="root")
    script = f"""
from polity_cli.services.jobs.definition import JobDefinition
from polity_cli.services.jobs.schedule import Schedule
from polity_cli.services.jobs.unit_files import JobUnits
print(*JobUnits.of("backup").files(JobDefinition{stored[:7]!r}, ["/usr/bin/polity"]).values(), end="")
"""
    source = releases.exported(releases.LATEST, tmp_path)
    old = subprocess.check_output([sys.executable, "-c", script], cwd=source, text=True)
    assert " ".join(JobUnits.of("backup").files(JOB, ["/usr/bin/polity"]).values()) == old


def test_the_report_lists_the_jobs_of_its_own_cluster_without_their_commands(tmp_path: Path) -> None:
    write(JOB)
    write(JOB._replace(role="other", options={"namespace": "other"}))
    (tmp_path / "polity-job@broken.service").write_bytes(b"\nExecStart=\xff --since=x -- a b")
    (report,) = added_jobs(SETTINGS)
    assert (report.role, report.line, report.scheduled_at) == ("backup", "0 3 * * *", JOB.since)
    assert "secret" not in repr(report)
    assert [slot[-7:] for slot in report.slots] == ["T03:00Z"] * 3


@pytest.mark.parametrize(("members", "is_missing"), [("db.service", True), ("srv.mount db.service", False)])
def test_a_missing_program_is_accepted_only_on_a_disk_of_the_jobs_service(
    monkeypatch, members, is_missing
) -> None:
    line = ["polity", "service", "supervise", "--role=db", "--", *members.split()]
    monkeypatch.setattr(ManagedService, "all", lambda: [ManagedService.of("db.service")])
    monkeypatch.setattr(ManagedService, "command", lambda service: line)
    problems = dict(problems_of(TIMERS, JOB._replace(argv=("/srv/no-dump",), with_service="db")))
    assert ("its program is missing or not executable" in problems) == is_missing


def test_only_the_latest_attempts_are_kept(tmp_path: Path) -> None:
    write(JOB)
    for number in range(KEPT_ATTEMPTS + 1):
        output.save(TIMERS, JOB, str(tmp_path), str(number), b"end", 9)
        os.utime(tmp_path / f"output/backup/{number}", (number, number))
    assert (ask("0"), ask("1")) == (Output(OutputState.NOT_KEPT), Output(OutputState.SHOWN, b"end", 9))


@pytest.mark.parametrize("was_private", [True, False])
def test_output_stays_on_its_node_if_the_job_is_or_was_private(tmp_path: Path, was_private: bool) -> None:
    output.save(TIMERS, JOB._replace(is_private=was_private), str(tmp_path), SLOT, b"secret", 6)
    write(JOB._replace(is_private=not was_private))
    assert ask() == Output(OutputState.PRIVATE)
    assert output.read(SETTINGS, "backup", SLOT, with_private=True) == Output(OutputState.SHOWN, b"secret", 6)


def test_without_a_token_the_agent_serves_only_shared_output(tmp_path: Path) -> None:
    write(JOB)
    output.save(TIMERS, JOB, str(tmp_path), SLOT, b"secret", 6)
    shown = Output(OutputState.SHOWN, b"secret", 6)
    assert (ask(token=None), ask()) == (Output(OutputState.PRIVATE, needs_token=True), shown)
    assert output.read(SETTINGS, "backup", SLOT, with_private=True) == shown
    write(JOB._replace(shares_output=True))
    assert ask(token=None) == shown
    assert "ExecStart" not in next(line for line in unit_lines(tmp_path) if "--shared-output" in line)


def unit_lines(folder: Path) -> list[str]:
    return (folder / "polity-job@backup.service").read_text().splitlines()


def test_an_output_request_cannot_read_other_files(tmp_path: Path) -> None:
    write(JOB)
    for role in ("backup", "other"):
        output.save(TIMERS, JOB._replace(role=role), str(tmp_path), SLOT, b"secret", 6)
    assert {ask(slot).state for slot in (f"../other/{SLOT}", "1\0", None, [])} == {OutputState.NOT_KEPT}
    assert {ask(role=role).state for role in ("other", "backup/../other", "\0", 1)} == {OutputState.NOT_ADDED}


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ("--retries 2 true -x", 0, '"argv": ["true", "-x"]'),
        ("--at 03:00 true", 2, "--at '0 3 * * *'"),
        ("--time-zone ../Mars true", 2, "is not known on this node"),
        ("--user no-such-user true", 2, "has no user"),
        ("--retry-delay 5 true", 2, "without --retries"),
        ("--lease 5 --grace 9 true", 2, "cannot be used together"),
        ("no-such-program", 127, "no-such-program"),
        ("--shell 'a && b' --env A=1 --chdir /", 0, '"crontab": "0 0 * * * '),
        ("--env SHELL=/bin/bash --shell a", 0, '"argv": ["/bin/bash", "-c", "a"]'),
        ("--chdir /bin ./sh", 0, '"argv": ["/bin/sh"]'),
        ("", 2, "has no command"),
        ("--shell ' '", 2, "has no command"),
        ("--shell dump all", 2, "cannot be used together"),
        ("cd /srv", 127, "--shell"),
        ("A=/b true", 127, "put --env 'A=/b'"),
        ("--env A true", 2, "NAME=VALUE"),
        ("--env POLITY_ROLE=a true", 2, "polity itself sets"),
        ("--env PATH=/nowhere true", 127, "'true' cannot be started"),
        ("--chdir '/no such' true", 2, "mkdir -p '/no such'"),
        ("--with '' true", 2, "empty"),
        ("--with backup true", 2, "its own name"),
        ("--with db --chdir /on/its/disk true", 2, "cannot follow a service"),
        ("--shared-output --private-output true", 2, "cannot be used together"),
        ("--catch-up true", 2, "cannot catch up"),
        ("--with db no-such-program", 127, "no-such-program"),
    ],
)
def test_add_reports_the_expected_result_without_systemd(
    words: str, code: int, said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    command = f"job add backup --json --dry-run --rpc-addr {NO_AGENT} --at @daily {words}"
    done = CliRunner().invoke(cli, command, catch_exceptions=False)
    answer = json.loads(done.stdout.splitlines()[0])
    assert (answer.get("exit_code", 0), mismatches(answer)) == (code, [])
    assert said in done.stdout


@pytest.mark.parametrize(
    ("script", "said"), [('echo "a', "check its quotes"), ("date +\\%F", "write % alone"), ("touch ran", "")]
)
def test_add_warns_about_a_suspicious_script_and_never_runs_it(
    script: str, said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    warnings: list[str] = []
    job = JOB._replace(argv=("/bin/sh", "-c", script))
    admission.check_command(TIMERS, job, warnings.append)
    admission.check_crontab_habits(job, warnings.append)
    assert [said in warning for warning in warnings] == ([True] if said else [])
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize(
    ("script", "is_refused"),
    [
        ("dump | gzip >db.gz", True),
        ("dump|gzip", True),
        ("cd /srv || exit; echo $# | cat", True),
        ("size=$(dump | wc -c)", True),
        ("dump | gzip # it's small", True),
        ("set -o pipefail; dump | gzip", False),
        ("dump || alert", False),
        ("dump >|db", False),
        (r"""psql -F '|' -c "a | b" -R\| """, False),
        ("echo 'a | b", False),
    ],
)
def test_a_pipeline_must_say_what_a_failure_means(script: str, is_refused: bool) -> None:
    job = JOB._replace(argv=("/bin/sh", "-c", script), env=())
    assert bool(admission.pipeline_error(job)) == is_refused
    assert admission.pipeline_error(job._replace(env=("SHELL=/bin/sh",))) is None

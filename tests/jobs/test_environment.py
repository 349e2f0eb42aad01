"""The environment of a job's command: variables, working directory, and its user's limits."""

import os
import pwd
import resource
import subprocess
from math import inf
from pathlib import Path

import pytest

from polity_cli.cli.jobs.options import _with_cron_settings
from polity_cli.jobs.definitions import environment
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.running import limits, program, umask
from polity_cli.jobs.running.limits import Limit, limits_of, own_limit
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits

DAEMON, ROOT = pwd.getpwnam("daemon"), pwd.getpwuid(0)
JOB = JobDefinition("sync", ("env",), Schedule("@daily", "UTC"), has_cron_environment=True)
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root starts a job")


@pytest.fixture(autouse=True)
def etc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(environment, "FILES", (tmp_path / "environment", tmp_path / "locale"))
    monkeypatch.setattr(limits, "FOLDER", str(tmp_path))
    (tmp_path / "limits.d").mkdir()
    return tmp_path


def output_of(job: JobDefinition) -> list[str]:
    variables = os.environ | program.carriers_of(job)
    return subprocess.check_output(program.command_of(job), env=variables, text=True).splitlines()


def test_the_system_files_are_read_as_pam_reads_them(etc: Path) -> None:
    lines = ["# A=0", ' export A="$HOME x"', "B=it's # why", "C=1\\", "2", "no line", "LANG=C", "UNIT=file"]
    (etc / "environment").write_text("\n".join([*lines, "POLITY_ROLE=other"]))
    (etc / "locale").write_text("LANG='de_DE.UTF-8'\n")
    found = environment.system_variables({"UNIT", "LANG"})
    assert found == {"A": "$HOME x", "B": "it's", "C": "12", "LANG": "de_DE.UTF-8"}


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("daemon - nofile 99", (99, 99)),
        ("daemon - nofile 99\n@daemon - nofile 98\n* - nofile 97", (99, 99)),
        ("@daemon - nofile 98\n* - nofile 97", (98, 98)),
        ("* hard nofile 99\n* SOFT nofile 50 # half\n* soft nofile 60", (60, 99)),
        ("daemon hard nofile 99\ndaemon soft nofile 500", (99, 99)),
        ("1:5 - nofile 99\n2: - nofile 98\n:0 - nofile 97", (99, 99)),
        ("@:1 - nofile 99", (99, 99)),
        ("* - nofile 99\ndaemon -", None),
        ("bin - nofile 99\n@bin - nofile 99\n@none - nofile 99\n% - maxlogins 1", None),
        ("daemon - nofile many\ndaemon - nofile -7\ndaemon both nofile 9\ndaemon\ndaemon - what 1", None),
    ],
)
def test_the_most_specific_line_of_limits_conf_wins(
    etc: Path, lines: str, expected: tuple[int, int] | None
) -> None:
    (etc / "limits.conf").write_text(lines)
    assert limits_of(DAEMON).limits == ((Limit("nofile", *expected),) if expected else ())


def test_limits_get_the_units_of_the_kernel_and_root_needs_its_own_line(etc: Path) -> None:
    (etc / "limits.conf").write_text(
        "* - stack 1\n* - cpu 2\n* - nice -5\n* - core unlimited\n* - priority 7"
    )
    (etc / "limits.d/db.conf").write_text("* - stack 4\nroot - nproc 9")
    found = limits_of(DAEMON)
    assert {limit.item: limit.hard for limit in found.limits} == {
        "stack": 4096,
        "cpu": 120,
        "nice": 25,
        "core": inf,
    }
    assert found.priority == 7
    assert limits_of(ROOT) == ((Limit("nproc", 9, 9),), None)


@needs_root
def test_a_new_job_gets_the_cron_environment_and_an_older_job_does_not(etc: Path) -> None:
    (etc / "environment").write_text("PROXY=system\nOWN=system")
    (etc / "limits.conf").write_text("daemon - nofile 99\ndaemon - priority 19")
    script = 'echo "$(id -un) $PROXY $OWN $PWD"; ulimit -n; nice'
    job = JOB._replace(argv=("sh", "-c", script), user="daemon", env=("OWN=a  $b",), chdir="/usr")
    assert output_of(job) == ["daemon system a  $b /usr", "99", "19"]
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    before = ["daemon  a  $b /usr", str(files), str(os.nice(0))]
    assert output_of(job._replace(has_cron_environment=False)) == before


@needs_root
def test_a_limit_that_the_kernel_refuses_does_not_keep_the_job_from_starting(etc: Path) -> None:
    (etc / "limits.conf").write_text(f"root - nofile {1 << 40}")
    assert output_of(JOB._replace(argv=("sh", "-c", "ulimit -n"))) == [str(own_limit("nofile").hard)]


def test_the_variables_of_a_job_reach_no_process_of_root() -> None:
    job = JOB._replace(user="daemon", env=("LD_PRELOAD=/home/own.so",))
    command = program.command_of(job)
    assert "LD_PRELOAD" not in program.carriers_of(job)
    assert command.index("--reuid=1") < command.index("-S")


def test_the_values_arrive_exactly_without_being_arguments() -> None:
    values = ["", " a  b ", "$HOME ${A} `id`", "\\n\\_ #c", "'\"", "a\nb\n", "\udcff", "-u A", "x=y", "é"]
    env = [f"V{number}=secret{value}" for number, value in enumerate(values)]
    env += ["EMPTY=", "POLITY_ENV_1=own"]
    job = JOB._replace(argv=("/usr/bin/env", "-0"), env=tuple(env), has_cron_umask=True)
    command = program.command_of(job)
    assert "secret" not in repr(command)
    received = os.fsdecode(subprocess.check_output(command, env=program.carriers_of(job))).split("\0")[:-1]
    assert [entry for entry in received if not entry.startswith("PWD=")] == env


def test_a_program_may_have_an_equals_sign_in_its_name(etc: Path) -> None:
    (script := etc / "a=b").write_text("#!/bin/sh\necho $A")
    script.chmod(0o755)
    assert output_of(JOB._replace(argv=(str(script),), env=("A=1",))) == ["1"]


@needs_root
@pytest.mark.parametrize(
    ("rule", "of_unit", "expected"),
    [
        ("session optional pam_umask.so umask=027 nousergroups", 0o022, "0027"),
        ("session [default=ok] pam_umask.so umask=027 usergroups # why", 0o022, "0007"),
        ("session optional pam_umask.so umask=027", 0o002, "0002"),
        ("# session optional pam_umask.so umask=027", 0o022, "0022"),
        ("session optional /lost/pam_umask.so", 0o022, "0077"),
    ],
)
def test_a_new_job_gets_the_umask_of_cron(etc, monkeypatch, rule, of_unit, expected):
    monkeypatch.setattr(umask, "FOLDER", str(etc))
    (etc / "cron").write_text("session required pam_deny.so\n@include common\n")
    (etc / "common").write_text(f"{rule}\nsession include cron\n")
    earlier = JOB._replace(argv=("sh", "-c", "umask"), user="daemon")
    before = os.umask(of_unit)
    try:
        assert output_of(earlier._replace(has_cron_umask=True)) == [expected]
        assert output_of(earlier) == [f"{of_unit:04o}"]
    finally:
        os.umask(before)


@pytest.mark.parametrize(("old", "expected"), [(None, True), (JOB, False)])
def test_a_repeated_add_keeps_the_umask(monkeypatch, old, expected):
    monkeypatch.setattr(JobUnits, "definition", lambda _: old)
    assert _with_cron_settings(JOB, JOB.has_cron_environment, None).has_cron_umask == expected

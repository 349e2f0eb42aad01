"""A job's --env values, which only root and the job may read."""

import json
import os
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from polity_cli.core.config.settings import load
from polity_cli.core.wire.report import with_short_variable_hashes
from polity_cli.doctor.jobs import check_jobs
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.inventory import added_jobs, problems_of, report_of
from polity_cli.jobs.schedulers.choice import TIMERS
from polity_cli.jobs.schedulers.timers import env_files, install, upgrade
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.system import systemd
from polity_cli.system.unit_files import FileChanges, apply, command_line
from tests.setup.paper_node import paper_node
from tests.support import releases

ADD = "job", "add", "backup", "--at=@daily", "--time-zone=UTC"
ENV = "PASSWORD=first", "PASSWORD=s3cret %n $HOME \\ '\"\n\udcff", "EMPTY=", "PATH=/usr/bin:/s3cret"
JOB = JobDefinition("backup", ("true", "--env=A=1"), Schedule("0 3 * * *", "UTC"), since=1 << 30, env=ENV)
UNITS = JobUnits.of("backup")
POLITY = ["/usr/bin/polity"]


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr(install, "_LOCK_FOLDER", str(tmp_path / "locks"))
    monkeypatch.setattr(install, "check_root", lambda: None)
    monkeypatch.setattr(upgrade, "own_program", lambda: POLITY)
    with paper_node(tmp_path) as made:
        yield made


def public_files_with(word, node):
    files = (path for path in node.folder.iterdir() if stat.S_IMODE(path.stat().st_mode) != 0o600)
    return [path.name for path in files if word.encode() in path.read_bytes()]


def write_with_values(job=JOB, program=POLITY):
    """Write the units as 0.11.0 does."""
    files = UNITS.files(job._replace(env=("PLACE",)), program)
    values = command_line(f"--env={assignment}" for assignment in job.env)
    apply(FileChanges({path: text.replace("--env=PLACE", values) for path, text in files.items()}, []))


def reported():
    (report,) = added_jobs(load(environ={}))
    return report.options


def test_add_neither_prints_the_values_nor_stores_them_in_public(node):
    words = [*ADD, *(f"--env={assignment}" for assignment in ENV), "true"]
    for option in ("--dry-run", "--json"):
        assert "s3cret" not in repr(node.polity(*words[:3], "--dry-run", option, *words[3:]))
    node.add(*words)
    assert UNITS.definition().env == ENV[1:]
    assert public_files_with("s3cret", node) == []
    assert public_files_with(env_files.hashes_of(ENV)[-1].split("=")[1][:8], node) == [], (
        "a hash allows guessing"
    )
    assert node.add(*words) == []


def test_a_name_alone_keeps_the_value_and_other_values_get_another_file(node):
    node.add(*ADD, "--env=A=1", "--env=B=2", "true")
    first = UNITS.env_file(UNITS.definition())
    assert node.add(*ADD, "--env=A", "--env=B", "true") == []
    node.add(*ADD, "--env=A", "--env=B=3", "true")
    assert UNITS.definition().env == ("A=1", "B=3")
    assert first.path not in node.planned.written, "the loaded unit would get values that are not its own"
    assert first.path in node.planned.deleted
    assert node.polity(*ADD, "--dry-run", "--env=C", "true")[0] == 2
    node.add(*ADD, "--replace", "true")
    assert env_files.installed_paths("backup") == []


def test_a_removal_deletes_only_the_values_of_its_own_job(node):
    for role in ("backup", "backup.env-1"):
        node.add("job", "add", role, "--at=@daily", "--env=A=1", "true")
    apply(install.plan_removal(UNITS))
    assert env_files.installed_paths("backup") == []
    assert JobUnits.of("backup.env-1").definition().env == ("A=1",)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("# note\n\nA=a b=#$c\nB=\n", ("A=a b=#$c", "B=", "C=3")),
        ("A=1\ns3cret\n", "line 2"),
        ("export A=s3cret\n", "line 1"),
        ("\ufeffA=1\r\n\r\n# note\r\nB=2\r", ("A=1", "B=2", "C=3")),
        ("A=1\r\nB=s3cret \r\n", "value in line 2"),
        ("A=\ts3cret\n", "value in line 1"),
        ("A=s3cret\xa0\n", "value in line 1"),
        ("A=s3cret # the password\n", "value in line 1"),
        ("A\0=\0s3cret\0", "UTF-8"),
        ("A='s3cret'\n", "starts with a quote"),
        ("POLITY_ROLE=s3cret\n", "polity itself sets"),
    ],
)
def test_an_env_file_is_read_literally_or_refused(node, tmp_path, text, expected):
    (tmp_path / "given").write_bytes(text.encode())
    words = *ADD, f"--env-file={tmp_path}/given", "--env=C=3", "true"
    if isinstance(expected, tuple):
        node.add(*words)
        assert UNITS.definition().env == expected
    else:
        code, _, said = node.polity(*words[:3], "--dry-run", *words[3:])
        assert (code, expected in said, "s3cret" in said) == (2, True, False)


def test_an_agent_that_cannot_read_the_values_reports_the_same_hashes(node, monkeypatch):
    apply(install.plan(UNITS, JOB, POLITY))
    as_root = reported()
    monkeypatch.setattr(env_files.EnvFile, "assignments", lambda _: ())
    monkeypatch.setattr(os, "geteuid", lambda: 1)
    assert reported() == as_root
    assert not [problem for problem, _ in problems_of(TIMERS, UNITS.definition()) if "timer" not in problem]
    code, script, said = node.polity("export")
    assert (code, b"--env PASSWORD " in script, "only root can export" in said) == (0, True, True)


@pytest.mark.parametrize("others", [0, 40])
def test_a_report_confirms_no_guess_at_a_password(node, others):
    def options(password):
        env = (f"PASSWORD={password}", *(f"V{number}=1" for number in range(others)))
        return report_of(TIMERS, JOB._replace(env=env)).options

    assert 200 < len(set(map(options, range(600)))) <= 256


def test_lost_values_are_reported(node):
    apply(install.plan(UNITS, JOB, POLITY))
    os.unlink(UNITS.env_file(UNITS.definition()).path)
    assert "its --env values are lost" in dict(problems_of(TIMERS, UNITS.definition()))


def test_an_upgrade_moves_the_values_and_changes_nothing_else(node):
    write_with_values()
    with open(node.folder / UNITS.service, "a") as unit:
        unit.write("Nice=5\n")
    (node.folder / "polity-job@gone.service.removing").write_bytes((node.folder / UNITS.service).read_bytes())
    before = reported()
    assert any("every user can read" in finding.text for finding in check_jobs())

    assert upgrade.repair_jobs() is None
    assert (UNITS.definition(), reported()) == (JOB._replace(env_id=1), before)
    assert public_files_with("s3cret", node) == []
    assert list(install.plan(UNITS, JOB, POLITY).paths) == [f"{node.folder}/{UNITS.service}"]
    assert (node.folder / UNITS.service).read_text().endswith("Nice=5\n")
    assert JobUnits.of("gone").removed_definition().role == "backup"
    assert not any("every user can read" in finding.text for finding in check_jobs())


@pytest.mark.parametrize("written", range(4))
def test_an_interrupted_upgrade_keeps_the_job_and_can_be_repeated(node, written):
    write_with_values()
    changes = upgrade._move_env_values(UNITS, UNITS.definition())
    apply(changes._replace(written=dict(list(changes.written.items())[:written])))
    assert UNITS.definition().env == ENV
    assert upgrade.repair_jobs() is None
    assert install.plan(UNITS, JOB, POLITY).paths == []


def test_an_upgrade_leaves_a_job_alone_if_it_might_break_it(node):
    write_with_values(program=["/opt/old/polity"])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(systemd, "run", lambda *words, **_: words[0])
        assert "another version" in str(upgrade.repair_jobs())
    write_with_values(JOB._replace(env=("HOST=x",)))
    unit = node.folder / UNITS.service
    unit.write_text(unit.read_text().replace("HOST=x", "HOST=%H"))
    assert "was edited" in str(upgrade.repair_jobs())
    assert env_files.installed_paths("backup") == []


STORE = """
import json, sys
from polity_cli.jobs import inventory, schedule, unit_files
Job = getattr(unit_files, "JobDefinition", None) or unit_files.Definition
nightly = schedule.Schedule("0 3 * * *", "UTC")
job = Job("backup", ("true",), nightly, since=1 << 30, env=json.loads(sys.argv[1]))
options = getattr(inventory.report_of(job), "options", None) if hasattr(inventory, "report_of") else None
print(json.dumps([unit_files.JobUnits.of("backup").files(job, ["/usr/bin/polity"]), options]))
"""
_FIRST, _LAST = map(releases.RELEASES.index, (releases.V0_1_0, releases.V0_11_0))
WITH_ENV = releases.RELEASES[_FIRST + 1 : _LAST]


@pytest.mark.slow
@pytest.mark.parametrize(
    "commit", [*(pytest.param(it, marks=pytest.mark.release) for it in WITH_ENV), releases.V0_11_0]
)
def test_a_job_of_a_release_keeps_its_values_and_hashes(node, tmp_path, commit):
    source = releases.exported(commit, tmp_path)
    files, options = json.loads(
        subprocess.check_output([sys.executable, "-c", STORE, json.dumps(ENV)], cwd=source)
    )
    for path, text in files.items():
        Path(node.folder, os.path.basename(path)).write_text(text)
    assert UNITS.definition().env == ENV
    assert upgrade.repair_jobs() is None
    assert (UNITS.definition().env, public_files_with("s3cret", node)) == (ENV, [])
    assert not options or sorted(reported()) == sorted(with_short_variable_hashes(options))

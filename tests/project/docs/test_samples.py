"""The sample files by themselves: whatever can be checked without a host.

`tests/real/samples/` runs them.
"""

import configparser
import re
import shlex
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cronsim import CronSim

from polity_cli.core.config.direct import DirectSettings
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.config.settings import ReconcileSettings, load
from polity_cli.core.config.watch import WatchSettings
from polity_cli.roles.run.slots.cron import slot_of
from tests.project.docs.command_lines import ROOT, parse
from tests.support.commands import environment

SAMPLES = ROOT / "docs" / "samples"
_FILES = sorted(
    str(path.relative_to(SAMPLES)) for path in SAMPLES.rglob("*") if path.is_file() and path.suffix != ".pyc"
)


def test_the_manual_links_each_sample_and_installs_only_files_that_exist() -> None:
    text = "\n".join(page.read_text(encoding="utf-8") for page in (ROOT / "docs").rglob("*.md"))
    assert sorted(set(re.findall(r"\]\((?:\.\./)*samples/([^)]+)\)", text))) == _FILES
    assert [name for name in re.findall(r" (docs/samples/\S+)", text) if not (ROOT / name).is_file()] == []


def _commands(name: str) -> list[str]:
    """The calls of polity in a sample."""
    text = (SAMPLES / name).read_text(encoding="utf-8").replace("\\\n", " ")
    lines = [line.strip() for line in text.splitlines() if not line.lstrip().startswith("#")]
    found = [
        line[line.index("polity ") :]
        for line in lines
        if re.search(r"(^|[\s=/])polity (run|agent|found|voters|watch)", line)
    ]
    return [re.sub(r"\{\{.*?\}\}|\"\$\w+\"|\$\{.*?\}", "3", line.removesuffix(" &")) for line in found]


@pytest.mark.parametrize("name", [name for name in _FILES if _commands(name)])
def test_commands_in_samples_are_valid(name: str) -> None:
    for command in _commands(name):
        parse(command)


def test_the_commented_configuration_is_valid_and_fits_the_service(tmp_path: Path) -> None:
    text = (SAMPLES / "polity.toml").read_text()
    file = tmp_path / "polity.toml"
    file.write_text(re.sub(r"^# (?=\[|\w+ = )", "", text, flags=re.MULTILINE))
    (tmp_path / "token").write_text("secret")
    environ = {"POLITY_RPC_AUTH_FILE": str(tmp_path / "token")}
    every = load(config=str(file), environ=environ)
    assert text.count("\n# [") == 6
    assert every.http is not None
    assert every.direct == DirectSettings()
    assert every.reconcile == ReconcileSettings(explicit={"leave_grace_s", "strike_failed_after_s"})
    assert every.watch is not None
    keys = (
        *DirectSettings._fields,
        *ReconcileSettings._fields[:-1],
        *FailoverPolicy._fields[:-1],
        *WatchSettings._fields,
    )
    assert {key for key in keys if f"\n# {key} = " not in text} == {"host", "port", "role"}, "all can be set"
    service = configparser.ConfigParser(interpolation=None, strict=False)
    service.read_string((SAMPLES / "role.conf").read_text().replace("ExecStart=\n", ""))
    words = shlex.split(service["Service"]["ExecStart"])
    assert every.failover_of(words[2]) is None, "the lease is all that the service needs"
    assert int(service["Service"]["TimeoutStopSec"]) >= int(words[words.index("--lease") + 1]) + 15


def test_cron_and_timer_schedules_match_the_schedule_passed_to_polity() -> None:
    cron = (SAMPLES / "cron.d-backup").read_text()
    assert cron.endswith("\n"), "cron ignores a last line that does not end"
    times, user, command = re.findall(r"^(\d\S*(?: \S+){4})  (\S+)  (.*)$", cron, re.MULTILINE)[0]
    assert user == "root"
    assert "%" not in command
    words = shlex.split(command)
    assert words[words.index("--slot") + 1] == times
    unit = configparser.ConfigParser(interpolation=None)
    unit.optionxform = str
    unit.read([SAMPLES / "backup.timer", SAMPLES / "backup.service"])
    line = shlex.split(unit["Service"]["ExecStart"])
    slot = line[line.index("--slot") + 1]
    named = re.fullmatch(r"\*-\*-\* (\d+):(\d+):(\d+)", unit["Timer"]["OnCalendar"])
    assert named is not None
    at = next(CronSim(slot, datetime(2026, 11, 24, tzinfo=UTC)))
    assert tuple(map(int, named.groups())) == (at.hour, at.minute, at.second)
    assert slot_of(slot) == slot_of(times)


def test_sample_files_have_the_right_modes_and_names_for_installation() -> None:
    executable = [name for name in _FILES if Path(SAMPLES / name).stat().st_mode & 0o100]
    handlers = [f"serf/on-{name}" for name in ("deploy", "members", "purge", "version")]
    assert executable == ["polity-entrypoint", *handlers]
    assert [name for name in _FILES if "." in Path(name).name and name.startswith("cron")] == [
        "cron.d-backup"
    ]


@pytest.mark.parametrize("name", [name for name in _FILES if name.endswith((".service", ".conf"))])
def test_a_unit_that_restarts_never_gives_up(name: str) -> None:
    """systemd leaves a unit failed after five starts in 10 s, and a drop-in's unit may be stricter."""
    settings = dict(re.findall(r"^(\w+)=(.*)$", (SAMPLES / name).read_text(), re.MULTILINE))
    if "Restart" in settings:
        pause_s = int(settings.get("RestartSec", 0))
        assert pause_s >= 1
        assert settings.get("StartLimitIntervalSec") == "0" or (name.endswith(".service") and pause_s > 2)


def test_a_plain_compose_up_keeps_as_many_containers_as_the_bootstrap_expects():
    text = (SAMPLES / "compose.yaml").read_text()
    assert re.findall(r"^ +replicas: (\d+)$", text, re.M) == re.findall(r'POLITY_EXPECT: "(\d+)"', text)


def test_the_entry_point_runs_from_its_old_path_with_only_the_standard_library():
    installed = [Path(sys.executable).with_name("polity-entrypoint")]
    for program in installed, [sys.executable, "-S", SAMPLES / "polity-entrypoint"]:
        assert "SERF_JOIN" in subprocess.check_output([*program, "--help"], text=True)


def test_the_entry_point_finds_the_polity_of_its_own_installation(tmp_path):
    """pipx links to the script from another directory, and the `polity` on PATH may be another one."""
    (tmp_path / "polity-entrypoint").symlink_to(Path(sys.executable).with_name("polity-entrypoint"))
    (tmp_path / "serf.json").write_text("{}")
    (tmp_path / "serf").touch(0o755)
    env = environment(PATH=str(tmp_path), SERF_CONFIG_DIR=str(tmp_path), POLITY_EXPECT="2")

    def run(*words):
        command = [tmp_path / "polity-entrypoint", *words]
        return subprocess.run(command, env=env, capture_output=True, text=True, check=False)

    assert "--expect must be at least 3" in run("polity", "status").stderr
    (tmp_path / "polity").write_text("#!/bin/sh\nexit 1\n")
    (tmp_path / "polity").chmod(0o755)
    assert "--expect must be at least 3" in run().stderr
    assert run("-h").stdout.startswith("Usage: polity-entrypoint")

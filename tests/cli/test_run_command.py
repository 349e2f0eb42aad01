"""What `polity run` checks before it requests the role, and how it exits."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from polity_cli.cli.common.options import Location, Options
from polity_cli.cli.runs.execution import check
from polity_cli.roles.run.spec import CommandSpec, RunSpec
from tests.support.commands import environment, listener, polity, shell
from tests.support.needs import demand

_REPORTED = "$polity run job --rpc-addr 127.0.0.1:1 --report"


@pytest.mark.parametrize(
    ("namespaces", "code"),
    [("--mount --pid --fork --mount-proc", 7), ("--pid --fork", 8), ("--mount", 8)],
    ids=["its own", "its host's", "none"],
)
def test_run_refuses_to_start_if_procfs_would_hide_the_processes_of_the_command(
    tmp_path: Path, namespaces: str, code: int
) -> None:
    """Else polity would take it for ended as soon as it has started another process."""
    demand(None if os.geteuid() == 0 else "only root makes namespaces")
    hide = "" if code == 7 or "--pid" in namespaces else "mount -t tmpfs none /proc;"
    run = f"{hide} exec {_REPORTED} {tmp_path}/report -- true"
    done = shell(f"unshare {namespaces} sh -c '{run}'")
    assert done.returncode == code, done.stderr
    assert json.loads((tmp_path / "report").read_text())["exit_code"] == code
    assert ("mount the /proc" in done.stderr) == (code == 8)


@pytest.mark.slow
@pytest.mark.parametrize(("path", "code"), [("", 7), (":/usr/bin", 7), ("/usr/bin", 127)])
def test_an_empty_entry_in_the_path_is_the_current_directory(tmp_path: Path, path: str, code: int) -> None:
    """An empty place is the current directory."""
    (tmp_path / "job").write_text("#!/bin/sh\n")
    (tmp_path / "job").chmod(0o755)
    words = [sys.executable, "-m", "polity_cli", "run", "role", "--", "job"]
    done = subprocess.run(words, cwd=tmp_path, env=environment(PATH=path), capture_output=True, timeout=60)
    assert done.returncode == code, done.stderr


@pytest.mark.slow
def test_nothing_starts_if_the_agent_hangs(tmp_path: Path) -> None:
    with listener() as (_, address):
        where = ("--rpc-addr", address, "--state-dir", str(tmp_path))
        done = polity("run", "job", *where, "--", "echo", "started")
    assert (done.returncode, done.stdout) == (7, "")
    assert f"the Serf agent at {address} did not answer within 5 s" in done.stderr


def test_a_role_table_whose_name_differs_only_in_case_is_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    config = tmp_path / "polity.toml"
    config.write_text("[roles.Web]\ntakeover_delay = 1\n")
    check(RunSpec("web", CommandSpec(("true",))), Options(location=Location(config=str(config))))
    assert "the [roles.Web] table does not apply to web" in capsys.readouterr().err
    check(RunSpec("db", CommandSpec(("true",))), Options(location=Location(config=str(config))))
    assert capsys.readouterr().err == ""


@pytest.mark.slow
def test_with_few_open_files_the_exit_code_tells_whether_the_command_ran(nodes):
    """Each limit lets another step fail, among them the fork of the watchdog and giving the role back."""
    seen = set()
    for limit in range(11, 21):
        words = ["prlimit", f"--nofile={limit}", sys.executable, "-m", "polity_cli", "run", f"limit {limit}"]
        done = subprocess.run(
            [*words, "--", "sh", "-c", "echo ran; exit 42"],
            env=nodes["n1"].env,
            capture_output=True,
            text=True,
        )
        assert (done.stdout, done.returncode) in {("ran\n", 42), ("", 8), ("", 125), ("", 126)}, done
        assert "Traceback" not in done.stderr
        seen.add(done.stdout)
    assert seen == {"", "ran\n"}

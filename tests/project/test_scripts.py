"""The scripts install only what is needed, and nothing for --help. CI fails early."""

import ast
import os
import shutil
import subprocess
import tomllib

import pytest

from tests.bench import packages
from tests.support.needs import demand
from tests.support.releases import ROOT

SCRIPTS = sorted(f"scripts/{it.name}" for it in ROOT.glob("scripts/*") if it.is_file() and not it.suffix)


@pytest.fixture
def clone(tmp_path, monkeypatch):
    """A copy of the scripts, on a machine where every installation is recorded and fails."""
    for folder in ("scripts", ".ci"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    shutil.copy(ROOT / ".python-version", tmp_path)
    stand_in(tmp_path / "apt-get", f'echo "$*" >>{tmp_path}/installed; [ "$2" = update ]')
    stand_in(tmp_path / "id", "echo 0")
    stand_in(tmp_path / "serf", "")
    stand_in(tmp_path / "dpkg-query", '[ "$3" = iproute2 ] && echo installed')
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return tmp_path


def stand_in(path, text):
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


def run(clone, line, **env):
    return subprocess.run(line.split(), cwd=clone, env=os.environ | env, capture_output=True, text=True)


@pytest.mark.parametrize(
    "line",
    [
        *SCRIPTS,
        ".ci/run",
        "scripts/bench pacemaker",
        "scripts/test --all",
        "scripts/soak machines",
        "scripts/soak proofs",
    ],
)
def test_help_changes_nothing(clone, line):
    files = set(clone.rglob("*"))
    done = run(clone, f"{line} --help")
    assert (done.returncode, done.stderr, set(clone.rglob("*"))) == (0, "", files)
    assert len(done.stdout.split()) > 10


def test_setup_prefers_the_python_of_the_version_file_and_needs_no_link_to_it(clone):
    (clone / ".python-version").write_text("3.99\n")
    (clone / "pyproject.toml").touch()
    stand_in(clone / "python3.99", f'case "$2" in *realpath*) echo {clone}/real; esac')
    stand_in(clone / "real", 'echo "$*" >>calls')
    run(clone, "scripts/setup", PIP_NO_INDEX="1")
    assert "-m venv --clear .venv" in (clone / "calls").read_text().splitlines()


@pytest.mark.parametrize("script", ["scripts/demo", "scripts/test"])
def test_without_the_python_one_line_says_how_to_get_it(clone, script):
    (clone / ".python-version").write_text("3.99\n")
    done = run(clone, script)
    (line,) = done.stderr.splitlines()
    assert (done.returncode, "`uv python install 3.99`" in line) == (1, True)
    assert not (clone / "installed").exists()


def test_a_benchmark_installs_only_its_missing_packages(clone, monkeypatch):
    monkeypatch.setattr(packages, "ROOT", clone)
    (clone / ".venv/bin").mkdir(parents=True)
    stand_in(clone / ".venv/bin/python", "")
    packages.install_packages("elections")
    assert not (clone / "installed").exists()
    with pytest.raises(SystemExit):
        packages.install_packages("takeover")
    installed = (clone / "installed").read_text().partition("--no-install-recommends")[2]
    assert installed.split() == ["nftables", "keepalived"]


@pytest.mark.parametrize(
    ("fails", "code", "steps"),
    [("*check*", 1, 1), ("*test --durations*", 1, 2), ("*worksteal*", 1, 5), ("nothing", 0, 5)],
)
def test_the_long_tests_run_only_after_the_checks_and_quick_tests_have_passed(clone, fails, code, steps):
    stand_in(clone / "scripts/setup", "")
    stand_in(clone / "scripts/idle", 'exec "$@"')
    stand_in(clone / "scripts/source-id", "echo tested")
    for name in ("check", "test"):
        stand_in(clone / "scripts" / name, 'echo "$0 $*" >>calls; case "$0 $*" in $FAILS) exit 1; esac')
    assert run(clone, ".ci/run", FAILS=fails).returncode == code
    calls = (clone / "calls").read_text().splitlines()
    assert len(calls) == steps
    assert [path.read_text() for path in clone.glob("build/ci-passed")] == ([] if code else ["tested\n"])
    assert all("-m (ci) and not quick and " in call for call in calls[2:])


@pytest.mark.parametrize("group", ["*worksteal*", "*and alone*", "*not alone*"])
@pytest.mark.parametrize(("status", "code"), [(1, 1), (4, 4), (5, 0)])
def test_each_group_of_slow_tests_can_fail_but_may_be_empty(clone, group, status, code):
    stand_in(clone / "scripts/setup", "")
    stand_in(clone / "scripts/idle", 'exec "$@"')
    stand_in(clone / "scripts/test", f'case "$*" in $GROUP) exit {status}; esac')
    assert run(clone, "scripts/slow ci", GROUP=group).returncode == code


def test_the_summary_lists_a_failed_test_whose_output_is_binary(clone):
    for name in ("setup", "check", "idle"):
        stand_in(clone / "scripts" / name, "")
    stand_in(clone / "scripts/test", r'case "$*" in *"not alone"*) printf "\0\nFAILED it\n1 failed\n"; esac')
    assert run(clone, ".ci/run").stdout.splitlines()[-3:-1] == ["FAILED it", "1 failed"]


def test_the_scripts_and_the_tools_use_the_required_python():
    needed = (ROOT / ".python-version").read_text().strip()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    assert project["project"]["requires-python"] == f">={needed}"
    assert project["tool"]["mypy"]["python_version"] == needed
    assert project["tool"]["ruff"]["target-version"] == f"py{needed.replace('.', '')}"


@pytest.mark.parametrize("program", ["polity_cli/container/entrypoint.py", "docs/samples/polity-reboot"])
def test_a_program_for_the_distribution_s_python_is_valid_on_3_11(program):
    ast.parse((ROOT / program).read_text(), feature_version=(3, 11))
    demand(None if (python := shutil.which("python3.11", path=os.defpath)) else "there is no Python 3.11")
    # The parser above knows neither the older library, nor that annotations were evaluated at once.
    done = subprocess.run([python, "-I", ROOT / program, "--help"], capture_output=True, text=True)
    assert "usage:" in (done.stdout + done.stderr).lower()
    assert "Traceback" not in done.stderr

"""The files of a release work outside the checkout. test_debian.py installs and upgrades Debian's package."""

import os
import shutil
import subprocess
import sys

import pytest

from polity_cli import __version__
from tests.hosts.machine import ROOT
from tests.hosts.package import run


@pytest.mark.release
@pytest.mark.timeout(600)  # it downloads
@pytest.mark.parametrize("kind", ["whl", "tar.gz", "git"])
def test_pip_installs_a_polity_that_elects(kind, package, cluster, tmp_path, monkeypatch):
    source = f"git+{ROOT.as_uri()}" if kind == "git" else next(package.parent.glob(f"*.{kind}"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONPATH", raising=False)
    programs = tmp_path / "venv/bin"
    subprocess.run([sys.executable, "-m", "venv", programs.parent], check=True)
    subprocess.run([programs / "pip", "install", "--quiet", source], check=True)
    n1, n2, n3 = cluster(3, voters="agent", agent_command=(str(programs / "polity"), "agent")).nodes

    def call(node, program, *words, code=0):
        done = subprocess.run([programs / program, *words], env=node.env, capture_output=True, text=True)
        assert done.returncode == code, done.stderr
        return done.stdout

    assert str(tmp_path) in call(n1, "python", "-c", "import polity_cli; print(polity_cli.__file__)")
    assert call(n1, "polity", "--version") == f"polity {__version__}\n"
    call(n1, "polity", "--help")  # imports every command
    call(n1, "polity", "found", "--expect", "3", "--wait", "--timeout", "60")
    call(n1, "polity", "elect", "primary")
    call(n2, "polity", "elect", "primary", code=3)
    assert call(n3, "polity", "who", "-q", "primary") == "n1\n"


def test_a_release_is_built_last():
    assert run("scripts/release", "--list").split()[-2:] == ["scripts/package", f"dist/{__version__}"]


@pytest.mark.parametrize("words", [["--from", "typo"], ["--from"], ["package"]])
def test_a_wrong_option_starts_no_step(words):
    done = subprocess.run([ROOT / "scripts/release", *words], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (2, "")


@pytest.fixture
def release(tmp_path):
    """Runs the script in a checkout whose steps only print their commands, and fail if those match."""
    if os.geteuid() != 0:
        pytest.skip("a release needs root")
    steps = ("scripts/check", ".ci/run", "scripts/prove", ".venv/bin/python", "scripts/package")
    copies = ("scripts/release", "polity_cli/version.py", "CHANGELOG.md")
    for name in (*steps, *copies, "bin/qemu-system-x86_64", "bin/qemu-img", "bin/tgtd"):
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text('#!/bin/sh\necho "ran $0 $*"\n! echo "$0 $*" | grep -qE "$FAILS"\n')
        path.chmod(0o755)
    for name in copies:
        shutil.copy(ROOT / name, tmp_path / name)
    idle = tmp_path / "scripts/idle"  # the real one would starve beside other tests
    idle.write_text('#!/bin/sh\nexec "$@"\n')
    idle.chmod(0o755)
    for words in ("init", "add --force .", "-c user.name=test -c user.email=test@localhost commit -m test"):
        run("git", "-C", tmp_path, *words.split())

    def call(fails):
        env = {"PATH": f"{tmp_path}/bin:{os.environ['PATH']}", "FAILS": fails}
        return subprocess.run([tmp_path / "scripts/release"], env=env, capture_output=True, text=True)

    return call


def test_a_release_runs_each_step(release):
    done = release(fails="nothing")
    ran = [line for line in done.stdout.splitlines() if line.startswith("ran ")]
    assert done.returncode == 0, done.stderr
    assert len(set(ran)) == len(run("scripts/release", "--list").splitlines())


def test_the_emulated_machines_start_when_the_background_steps_have_ended(release):
    before, _ = release(fails="nothing").stdout.split("== machines")
    ended = " ".join(line for line in before.splitlines() if line.startswith("ran "))
    for step in ("scripts/prove", "tests.simulation", "tests.hosts.outages"):
        assert step in ended


@pytest.mark.parametrize(
    ("fails", "first"), [("prove", "prove"), ("netns", "faults"), ("netns|simulation", "simulation")]
)
def test_nothing_is_built_after_a_failure_and_the_hint_skips_no_failed_step(release, fails, first):
    done = release(fails)
    assert done.returncode == 1
    assert "ran scripts/prove" in done.stdout
    assert "ran scripts/package" not in done.stdout
    assert done.stderr.endswith(f"--from {first}\n")

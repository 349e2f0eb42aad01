"""`scripts/release` runs the steps that are due, and builds only after all have passed."""

import os
import re
import shutil
import subprocess

import pytest

from polity_cli import __version__
from tests.hosts.machine import ROOT
from tests.hosts.package import run
from tests.machines import catalogue


def test_a_release_is_built_last():
    assert run("scripts/release", "--list").split()[-2:] == ["scripts/package", f"dist/{__version__}"]


@pytest.mark.parametrize("words", [["check", "typo"], ["--list", "check"], [""]])
def test_a_wrong_option_starts_no_step(words):
    done = subprocess.run([ROOT / "scripts/release", *words], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (2, "")


def test_each_event_of_the_emulated_machines_is_in_a_step():
    listing = run("scripts/release", "--list")
    events = []
    for words, part in re.findall(r"tests\.machines ([a-z ]+)(?:--part (\d))?$", listing, re.MULTILINE):
        events += catalogue.part_of(words.split(), int(part) if part else None)
    assert sorted(events) == sorted(catalogue.NAMES)


class Checkout:
    """Has the script, with steps that do nothing but fail if their commands match."""

    def __init__(self, folder):
        self._folder = folder
        scripts = [f"scripts/{name}" for name in ("setup", "check", "test", "prove", "package")]
        copies = ("scripts/release", "polity_cli/version.py", "CHANGELOG.md", ".gitignore")
        tools = (".venv/bin/python", "bin/qemu-system-x86_64", "bin/qemu-img", "bin/tgtd")
        for name in (*scripts, *copies, *tools):
            path = folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text('#!/bin/sh\n! echo "$0 $*" | grep -qE "$FAILS"\n')
            path.chmod(0o755)
        for name in copies:
            shutil.copy(ROOT / name, folder / name)
        run("git", "init", folder)
        self.commit("LICENSE")

    def commit(self, new_file):
        (self._folder / new_file).parent.mkdir(parents=True, exist_ok=True)
        (self._folder / new_file).touch()
        for words in ("add .", "-c user.name=test -c user.email=test@localhost commit -m test"):
            run("git", "-C", self._folder, *words.split())

    def release(self, *words, fails="nothing"):
        """Returns the exit code, and the steps that were begun."""
        env = {"PATH": f"{self._folder}/bin:{os.environ['PATH']}", "FAILS": fails}
        command = [self._folder / "scripts/release", *words]
        done = subprocess.run(command, env=env, capture_output=True, text=True)
        return done.returncode, re.findall(r"== ([\w-]+):", done.stdout)


@pytest.fixture
def checkout(tmp_path):
    if os.geteuid() != 0:
        pytest.skip("a release needs root")
    return Checkout(tmp_path)


@pytest.fixture(scope="module")
def steps():
    return [line.split()[0] for line in run("scripts/release", "--list").splitlines()]


def test_nothing_is_built_after_a_failure_and_the_next_call_continues_there(checkout, steps):
    failed = steps.index("faults")
    assert checkout.release(fails="netns") == (1, steps[: failed + 1])
    assert checkout.release("package") == (1, [])
    assert checkout.release() == (0, steps[failed:])


def test_a_failure_cancels_an_earlier_pass(checkout, steps):
    assert checkout.release() == (0, steps)
    assert checkout.release("prove-1", fails="prove") == (1, ["prove-1"])
    assert checkout.release() == (0, ["prove-1", "package"])


def test_a_change_repeats_only_the_steps_that_it_can_affect(checkout, steps):
    checkout.release()
    checkout.commit("CONTRIBUTING.md")
    assert checkout.release() == (0, ["check", "package"])
    checkout.commit("tests/machines/san.py")
    assert checkout.release() == (0, ["check", "san-1", "san-2", "multipath", "layers", "lio", "package"])
    checkout.commit("polity_cli/new.py")
    assert checkout.release() == (0, steps)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "step"),
    [("hosts/test_a.py", "hosts-1"), ("hosts/test_z.py", "hosts-2"), ("cluster/test_a.py", "clusters")],
)
def test_a_changed_test_repeats_only_the_steps_that_may_run_it(checkout, module, step):
    checkout.release()
    checkout.commit(f"tests/{module}")
    assert checkout.release() == (0, ["check", "alone", step, "package"])


def test_the_records_travel_with_a_commit(checkout, steps, tmp_path):
    assert checkout.release("check", "prove-1") == (0, ["check", "prove-1"])
    checkout.commit("LICENSE")
    run("git", "-C", tmp_path, "clean", "-dfx", "--exclude=.venv")
    assert checkout.release() == (0, [step for step in steps if step not in ("check", "prove-1")])


def test_no_step_runs_on_changes_without_a_commit(checkout, tmp_path):
    (tmp_path / "polity_cli/new.py").touch()
    assert checkout.release("check") == (2, [])

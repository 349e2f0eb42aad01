"""`scripts/release` and `scripts/soak` run the right commands, and stop at a failure."""

import os
import re
import shutil
import subprocess

import pytest

from polity_cli import __version__
from tests.real.hosts.machine import ROOT
from tests.real.machines import catalogue

RECORDS_CALL = 'echo "ran $0 $*"; [ "$0" != "$FAILS" ]'


@pytest.fixture
def run(tmp_path):
    """Run a copy of the scripts, with stand-ins for the programs that they call."""
    programs = {f"scripts/{name}": RECORDS_CALL for name in ("check", "test", "slow", "prove", "package")}
    programs |= {".venv/bin/python": RECORDS_CALL, "scripts/setup": "", "id": "echo 0"}
    programs["scripts/idle"] = '"$@"; [ "$0" != "$FAILS" ]'
    programs["scripts/source-id"] = '[ -z "$DIRTY" ] && echo "${SOURCE:-tested}"'
    for name, text in programs.items():
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)
    (tmp_path / "polity_cli").mkdir()
    (tmp_path / "build").mkdir()
    (tmp_path / "build/ci-passed").write_text("earlier\ntested\n")
    (tmp_path / "docs/reference").mkdir(parents=True)
    scripts = ("scripts/release", "scripts/soak", "scripts/help.sh")
    for name in (*scripts, "polity_cli/version.py", "pyproject.toml"):
        shutil.copy(ROOT / name, tmp_path / name)

    def run_script(name, *arguments, **env):
        env["PATH"] = f"{tmp_path}:{os.environ['PATH']}"
        done = subprocess.run(
            [tmp_path / "scripts" / name, *arguments], env=env, capture_output=True, text=True
        )
        return done.returncode, re.findall(r"(?m)^ran (.*?) *$", done.stdout), done.stderr

    return run_script


def test_a_release_runs_three_existing_vm_scenarios_and_builds_last(run):
    code, commands, _ = run("release")
    assert (code, commands[-1]) == (0, f"scripts/package dist/{__version__}")
    events = {command.split()[-1] for command in commands if "tests.real.machines" in command}
    assert len(events & catalogue.NAMES.keys()) == 3


def test_a_release_runs_the_quick_tests_on_a_host_with_systemd(run):
    assert ".venv/bin/python -m tests.real.hosts.developer_machine" in run("release")[1]
    assert run("release", "systemd", FAILS=".venv/bin/python")[0] == 1


def test_a_failure_builds_nothing_and_shows_how_to_continue(run):
    code, commands, error = run("release", "check", "tests", "package", FAILS="scripts/test")
    assert (code, [command.split()[0] for command in commands]) == (1, ["scripts/check", "scripts/test"])
    assert error.endswith("scripts/release tests package\n")


@pytest.mark.parametrize(
    "words", [("release", "check", "typo"), ("release", ""), ("soak", "typo"), ("soak",)]
)
def test_an_unknown_name_runs_nothing(run, words):
    assert run(*words)[:2] == (2, [])


def test_a_manual_that_has_grown_is_not_released(run, tmp_path):
    (tmp_path / "docs/reference/cli.md").write_text("generated " * 100_000)
    assert run("release", "check")[0] == 0
    (tmp_path / "docs/reference/locks.md").write_text("written " * 100_000)
    code, _, error = run("release", "check")
    assert (code, "Rewrite the rule" in error) == (1, True)


def test_a_source_that_has_not_passed_ci_is_not_released(run):
    code, commands, error = run("release", SOURCE="changed")
    assert (code, commands, ".ci/run has not passed" in error) == (2, [], True)


def test_a_release_repeats_no_test_of_ci_with_the_same_seeds(run):
    commands = run("release", "seeds", "alone", "tests")[1]
    assert [" -m release and " in command for command in commands] == [False, True, True, True]
    assert "-m seeded --first-seed 400" in commands[0]


@pytest.mark.parametrize("failing", ["scripts/test", "scripts/idle"], ids=["agents", "models"])
def test_either_half_of_the_alone_step_fails_it_and_both_are_shown(run, failing):
    code, (agents, models), _ = run("release", "alone", FAILS=failing)
    assert (code, "and alone" in agents, "and computing" in models) == (1, True, True)


def test_the_source_id_ignores_only_the_version_and_the_pages(tmp_path):
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")

    def id_after_changing(name):
        script = f"mkdir -p $(dirname {name}); echo 1 >>{name}; ! scripts/source-id && git add . && "
        script += "git -c user.name=a -c user.email=a@example.org commit -qm change && scripts/source-id"
        return subprocess.check_output(f"git init -q; {script}", shell=True, cwd=tmp_path)

    first = id_after_changing("polity_cli/api.py")
    assert {id_after_changing(name) for name in ("polity_cli/version.py", "README.md", "docs/a/b.md")} == {
        first
    }
    changed = [id_after_changing(name) for name in ("polity_cli/api.py", "tests/a.py", "docs/samples/a")]
    assert len({first, *changed}) == 4


def test_uncommitted_changes_are_not_released(run):
    assert run("release", DIRTY="file")[:2] == (2, [])


def test_each_soak_test_is_documented_and_takes_arguments(run):
    names = set(re.findall(r"(?m)^  ([a-z-]+)  ", run("soak")[2]))
    assert names == set(re.findall(r"`scripts/soak ([a-z-]+)", (ROOT / "CONTRIBUTING.md").read_text()))
    assert "machines" in names
    for name in names:
        code, (command,), _ = run("soak", name, "argument")
        assert (code, command.split()[-1]) == (0, "argument")

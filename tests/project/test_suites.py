"""Each test runs in CI or in a release, and `scripts/deeper` finds the tests of a change."""

import os
import re
import shutil
import subprocess
from collections import defaultdict

import pytest

from tests.support import deeper
from tests.support.suites import CI_TESTS, ROOT, derived_marks

OWN_MARKS = [(), ("slow",), ("alone",), ("release",), ("release", "alone"), ("release", "slow")]
TEST_FILES = [path for pattern in ("test_*.py", "*_trials.py") for path in ROOT.glob(f"tests/**/{pattern}")]
RECORDS_PYTEST = """#!/bin/bash
[ "$2" != pytest ] || (IFS='|'; echo "$*" >>calls)
"""


def pytest_calls(tmp_path, *lines):
    """Run these lines with the real scripts, and return the arguments of each call of pytest."""
    for folder in ("scripts", ".ci"):
        shutil.copytree(ROOT / folder, tmp_path / folder, dirs_exist_ok=True)
    programs = dict.fromkeys(("scripts/setup", "scripts/check", "scripts/package"), "#!/bin/sh\n")
    programs |= dict.fromkeys(("id", "scripts/source-id"), "#!/bin/sh\necho 0\n")
    programs |= {".venv/bin/python": RECORDS_PYTEST, "scripts/idle": '#!/bin/sh\nexec "$@"\n'}
    programs |= {"polity_cli/version.py": "", "docs/index.md": "", "calls": ""}
    for name, text in programs.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    for line in lines:
        env = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
        subprocess.run(line.split(), cwd=tmp_path, env=env, capture_output=True, check=True)
    return [call.split("|")[2:] for call in (tmp_path / "calls").read_text().splitlines()]


def selector(arguments):
    """Return a function that says whether pytest runs a test with these arguments."""
    assert not any(it.startswith(("-k", "--ignore", "--deselect")) for it in arguments)
    last = max(index for index, argument in enumerate(arguments) if argument == "-m")
    expression = compile(arguments[last + 1], "-m", "eval")
    paths = tuple(it for it in arguments if it.startswith("tests/")) or ("tests/",)

    def selects(test, own):
        marks = {*own, *derived_marks(test, own)}
        if arguments[last + 1] == "not slow" and "quick" not in marks:  # see `pytest_ignore_collect`
            return False
        return test.startswith(paths) and eval(expression, {}, defaultdict(bool, dict.fromkeys(marks, True)))

    return selects


def test_each_test_runs_exactly_once_in_ci_or_a_release(tmp_path):
    calls = pytest_calls(tmp_path, ".ci/run", "scripts/release")
    selectors = [selector(call) for call in calls if "--first-seed" not in call]
    folders = {path.parent.relative_to(ROOT) for path in TEST_FILES}
    tests = [*CI_TESTS, *(f"{folder}/test_new.py::test_new" for folder in folders)]
    runs = {(test, own): sum(it(test, own) for it in selectors) for test in tests for own in OWN_MARKS}
    assert {case: count for case, count in runs.items() if count != 1} == {}


@pytest.mark.parametrize("entry", CI_TESTS)
def test_an_entry_of_ci_exists(entry):
    path, *names = entry.partition("[")[0].split("::")
    assert (ROOT / path).exists()
    assert not names or f"def {names[-1]}(" in (ROOT / path).read_text()


def test_an_entry_selects_no_test_whose_name_only_starts_with_it():
    entry = next(it for it in CI_TESTS if "::" in it and "[" not in it)
    assert ["ci" in derived_marks(entry + end, ["slow"]) for end in ("", "[a]", "_too")] == [
        True,
        True,
        False,
    ]


def test_the_workflow_runs_the_other_slow_tests_whenever_it_runs_ci():
    workflow = (ROOT / ".github/workflows/tests.yml").read_text()
    assert re.search(r"- run: .*/\.ci/run\n +- run: .*/scripts/release slow\n", workflow)


# scripts/deeper


@pytest.mark.parametrize(("package", "patterns"), deeper.TESTS_OF.items(), ids=deeper.TESTS_OF)
def test_the_table_names_existing_packages_and_tests(package, patterns):
    assert (ROOT / package).exists()
    assert [pattern for pattern in patterns.split() if not any(ROOT.glob(f"tests/{pattern}"))] == []


def test_a_listed_package_selects_its_own_folder_and_its_row():
    selected = deeper.tests_of(["polity_cli/roles/guard/guard.py"])
    assert selected == ["tests/cli/test_guard.py", "tests/project/docs", "tests/roles/guard"]


@pytest.mark.parametrize("path", ["polity_cli/core/wire/codec.py", "polity_cli/new/a.py", "pyproject.toml"])
def test_anything_unlisted_selects_all_tests(path):
    assert deeper.tests_of([path, "polity_cli/roles/guard/guard.py"]) == ["tests"]


def test_a_data_file_selects_the_tests_beside_it():
    assert deeper.tests_of(["tests/compatibility/data/json.json"]) == ["tests/compatibility"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "included"),
    [
        ("tests/real/hosts/test_jobs.py", "tests/real/hosts/test_jobs.py"),
        ("tests/real/hosts/old_releases.py", "tests/real/hosts/test_agent_install.py"),
        ("tests/roles/run/conftest.py", "tests/roles/run"),
        ("docs/guides/elections.md", "tests/real/hosts/test_election_guide.py"),
    ],
)
def test_a_helper_or_a_page_selects_the_tests_that_use_it(path, included):
    selected = deeper.tests_of([path, "tests/test_deleted.py"])
    assert included in selected
    assert {"tests", "tests/real/cluster/test_gate.py", "tests/test_deleted.py"}.isdisjoint(selected)


def test_committed_renamed_edited_and_new_files_count_as_changes(tmp_path, monkeypatch):
    commit = "git add . && git -c user.name=a -c user.email=a@example.org commit -qm change"
    script = (
        f"git init -q && echo 1 | tee same moved edited && {commit} && git mv moved 'new näme' && {commit}"
    )
    subprocess.run(f"{script} && echo 2 | tee edited new", shell=True, cwd=tmp_path, check=True)
    monkeypatch.setattr(deeper, "ROOT", tmp_path)
    assert set(deeper.changed_since("HEAD~")) == {"moved", "new näme", "edited", "new"}


@pytest.mark.parametrize("arguments", [[], ["no-such-commit"], ["--list"]])
def test_a_missing_or_unknown_base_runs_nothing(arguments):
    done = subprocess.run([ROOT / "scripts/deeper", *arguments], capture_output=True, text=True)
    assert (done.returncode, done.stdout, "scripts/deeper main" in done.stderr) == (2, "", True)

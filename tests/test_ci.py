"""`.ci/run` fails early, and the workflow covers the supported versions of Python."""

import re
import tomllib

import pytest

from tests.support.releases import ROOT
from tests.test_scripts import clone as clone
from tests.test_scripts import run, stand_in


@pytest.mark.parametrize(
    ("fails", "code", "steps"),
    [("*check*", 1, 1), ("*test --durations*", 1, 2), ("*worksteal*", 1, 5), ("nothing", 0, 5)],
)
def test_the_long_tests_run_only_after_the_checks_and_quick_tests_have_passed(clone, fails, code, steps):
    stand_in(clone / "scripts/setup", "")
    stand_in(clone / "scripts/idle", 'exec "$@"')
    for name in ("check", "test"):
        stand_in(clone / "scripts" / name, 'echo "$0 $*" >>calls; case "$0 $*" in $FAILS) exit 1; esac')
    assert run(clone, ".ci/run", FAILS=fails).returncode == code
    calls = (clone / "calls").read_text().splitlines()
    assert len(calls) == steps
    assert all("not quick" in call or "-m alone" in call for call in calls[2:])


def test_the_workflow_tests_the_oldest_and_the_newest_python():
    classifiers = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["classifiers"]
    oldest, *_, newest = re.findall(r"Python :: (3\.\d+)", " ".join(classifiers))
    assert f'python: ["{oldest}", "{newest}"]' in (ROOT / ".github/workflows/tests.yml").read_text()

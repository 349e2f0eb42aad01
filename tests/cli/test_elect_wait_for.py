"""`polity elect --wait-for` points to the commands that do wait for a role."""

import re
import subprocess
import sys

import pytest

from tests.support.releases import ROOT


def _error(option):
    command = [sys.executable, "-m", "polity_cli", "elect", "primary", *option.split()]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    return " ".join(done.stderr.split())


@pytest.mark.parametrize("option", ["--wait-for 5", "--wait-for=5"])
def test_the_hint_shows_run_and_the_loop_of_the_guide(option):
    error = _error(option)
    assert "polity run ROLE --wait-for" in error
    assert not re.search(r"--wait\b(?!-)", error)
    (loop,) = re.findall(r"`until .*?`", error)
    assert loop.replace("ROLE", "primary") in (ROOT / "docs/guides/elections.md").read_text()


def test_other_unknown_options_keep_their_suggestions():
    assert "--take-over" in _error("--takeover")

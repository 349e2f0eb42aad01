"""The tools behind `scripts/bench` and `scripts/prove`, which no other test starts."""

import subprocess
import sys

import pytest

from tests.support.releases import ROOT


@pytest.mark.slow
@pytest.mark.parametrize("tool", ["tests.bench", "tests.proofs.prove"])
def test_a_tool_starts(tool):
    done = subprocess.run([sys.executable, "-m", tool, "--help"], cwd=ROOT, capture_output=True, text=True)
    assert (done.returncode, done.stdout[:6]) == (0, "usage:"), done.stderr

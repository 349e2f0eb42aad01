"""Runs the tools that build, check and unpack Debian's package."""

import subprocess
from pathlib import Path

from tests.real.hosts.machine import ROOT
from tests.real.netns.namespace import ENV


def run(*command: str | Path) -> str:
    """Runs a command in the checkout. It must succeed; returns its output."""
    done = subprocess.run(command, cwd=ROOT, env=ENV, capture_output=True, text=True)
    assert done.returncode == 0, f"{command}: {done.stdout[-3000:]}{done.stderr[-3000:]}"
    return done.stdout

"""A failover process of an earlier version imports this module to see whether an upgrade is complete."""

from __future__ import annotations

import subprocess
import sys

from tests.support.commands import environment


def test_the_check_of_an_earlier_version_passes():
    """This is the line that its `successor.py` runs."""
    check = "import polity_cli.caretaker, polity_cli.settings as s; s.load()"
    assert subprocess.run([sys.executable, "-P", "-c", check], env=environment(), timeout=60).returncode == 0

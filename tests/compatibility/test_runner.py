"""A `polity run` of an earlier version survives an upgrade."""

from __future__ import annotations

import subprocess
import sys

import pytest


@pytest.mark.slow
def test_a_waiting_run_of_an_earlier_version_starts_again_after_an_upgrade(wheel, tmp_path):
    """It imports `polity_cli.runner` when it has won its role."""
    program = tmp_path / "polity"
    program.write_text(
        "import os, signal, sys, types\n"
        "print(os.getpid(), *sys.argv[1:], flush=True)\n"
        "if 'UPGRADED' not in os.environ:\n"
        "    os.environ['UPGRADED'] = 'yes'\n"
        "    signal.setitimer(signal.ITIMER_REAL, 1)\n"
        "    sys.modules['polity_cli.run'] = types.ModuleType('polity_cli.run')\n"
        "    from polity_cli import runner\n"
        "signal.sigtimedwait([signal.SIGALRM], 1.5)\n"
    )
    command = [sys.executable, program, "run", "web", "--", "serve"]
    done = subprocess.run(command, env={"PYTHONPATH": str(wheel)}, capture_output=True, text=True, check=True)
    first, second = done.stdout.splitlines()
    assert first == second, "the same process with the same arguments"

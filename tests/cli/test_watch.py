"""`polity watch`: its standard output, and its state file."""

import os
import subprocess
import sys
from pathlib import Path

from polity_cli.cli.roles.watch import _default_state_file
from polity_cli.core.config.settings import load
from polity_cli.core.config.watch import WatchSettings
from tests.support.commands import environment


def test_without_standard_output_nothing_is_written_to_another_file() -> None:
    words = f"exec {sys.executable} -m polity_cli watch >&-"
    done = subprocess.run(["/bin/sh", "-c", words], env=environment(), capture_output=True, timeout=60)
    assert (done.returncode, done.stderr) == (0, b"")


def test_a_watcher_resumes_from_its_file_however_a_name_was_typed(tmp_path: Path) -> None:
    settings = load(state_dir=str(tmp_path), config=os.devnull, environ={})

    def state(*roles: str) -> str:
        return _default_state_file(WatchSettings(roles=roles, exec="true"), settings, "n1")

    assert state("café") == state("cafe\u0301") != state("cafe")
    # The file of an earlier version, which took the names for two roles.
    earlier = tmp_path / "polity@n1.8029fd8ac3a679e3.watch"
    earlier.touch()
    assert state("cafe\u0301") == str(earlier) != state("café")

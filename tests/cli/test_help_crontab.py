"""The cron lines in `polity --help` work wherever polity is installed."""

import re
import subprocess
import sys
from pathlib import Path


def test_the_cron_lines_run_this_installation(tmp_path):
    program = tmp_path / "my tools" / "polity"
    program.parent.mkdir()
    program.symlink_to(Path(sys.executable).with_name("polity"))
    text = subprocess.check_output([program, "--help"], text=True)
    assert re.findall(r"(?:@reboot|\* \* \* \* \*) (.*) agent ", text) == [f"'{program}'"] * 2

"""The examples of a job with a pipeline fail if its first command fails."""

import itertools
import re
import shlex
import subprocess
from pathlib import Path

import pytest

from polity_cli.cli.jobs.add import add
from polity_cli.jobs.definitions.definition import shell_command

GUIDE = Path(__file__).parents[2] / "docs/guides/jobs.md"


@pytest.mark.parametrize("text", [add.help, GUIDE.read_text()], ids=["help", "guide"])
@pytest.mark.parametrize("status", [0, 7])
def test_a_job_has_the_status_of_its_dump(text, status, tmp_path):
    (example,) = re.findall(r"polity job add .*\| gzip.*", text.replace("\\\n", ""))
    words = shlex.split(example)
    env = [value for option, value in itertools.pairwise(words) if option == "--env"]
    script = f"cd() {{ :; }}; dump() {{ return {status}; }}; {words[words.index('--shell') + 1]}"
    assert subprocess.run(shell_command(script, env), cwd=tmp_path).returncode == status

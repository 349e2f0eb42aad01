"""The example of a job with a pipeline fails if its first command fails."""

import itertools
import re
import shlex
import subprocess

import pytest

from polity_cli.cli.jobs.add import add
from polity_cli.jobs.definitions.definition import shell_command


@pytest.mark.parametrize("status", [0, 7])
def test_a_job_has_the_status_of_its_dump(status, tmp_path):
    (example,) = re.findall(r"polity job add .*\| gzip.*", add.help.replace("\\\n", ""))
    words = shlex.split(example)
    env = [value for option, value in itertools.pairwise(words) if option == "--env"]
    script = f"dump() {{ return {status}; }}; {words[words.index('--shell') + 1]}"
    assert subprocess.run(shell_command(script, env), cwd=tmp_path).returncode == status

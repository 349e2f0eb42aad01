"""`polity job add` warns only if the shell has redirected that command, and not a whole script."""

import subprocess
import sys

import pytest

from tests.support.imports import PACKAGE

PROGRAM = "import sys; from polity_cli.cli.jobs.redirection import is_redirected; sys.exit(is_redirected())"


@pytest.mark.parametrize(
    ("script", "is_redirected"),
    [
        ("{add} >{file}", True),
        ("timeout 600 {add} >{file}", True),
        ("exec >{file}; {add}", False),
        ("exec >{file}; timeout 600 {add}", False),
    ],
)
def test_only_a_redirection_of_the_command_itself_counts(tmp_path, script, is_redirected):
    script = script.format(add=f'{sys.executable} -c "{PROGRAM}"', file=tmp_path / "log") + "; exit $?"
    streams = {"stdin": subprocess.DEVNULL, "capture_output": True}
    done = subprocess.run(["bash", "-c", script], cwd=PACKAGE.parent, start_new_session=True, **streams)
    assert (done.returncode, done.stderr) == (is_redirected, b"")

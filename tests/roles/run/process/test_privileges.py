"""`--no-new-privileges`: a command cannot become a process that polity may not kill."""

import os
import subprocess
import sys

import pytest

from polity_cli.errors import BadInput
from polity_cli.roles.run.process.privileges import renounce
from tests.support.ledgers import Child
from tests.support.privileges import AS_NOBODY

RENOUNCE = (
    "import os, sys; from polity_cli.roles.run.process.privileges import renounce; "
    "renounce('sh'); os.execvp(sys.argv[1], sys.argv[1:])"
)


def test_the_command_becomes_root_neither_by_a_program_nor_by_a_capability(sudo):
    for way in (sudo, "setpriv --reuid 0"):
        command = [*way.split(), "id", "-u"]
        assert subprocess.check_output([*AS_NOBODY, *command]) == b"0\n"
        denied = subprocess.run([*AS_NOBODY, sys.executable, "-c", RENOUNCE, *command], capture_output=True)
        assert b"Operation not permitted" in denied.stderr
        assert denied.stdout == b""


@pytest.mark.parametrize("mode", [0o4755, 0o2755], ids=["setuid", "setgid"])
def test_a_program_that_gains_privileges_is_refused_except_for_root(tmp_path, monkeypatch, mode):
    program = tmp_path / "program"
    program.touch()
    program.chmod(mode)

    def work(pipe):  # in a child, because privileges are renounced for good
        for user in (0, 1000):
            monkeypatch.setattr(os, "geteuid", lambda user=user: user)
            try:
                pipe.send(renounce(str(program)))
            except BadInput as error:
                pipe.send(str(error))

    with Child(work) as child:
        assert child.receive_rest() == [
            None,
            f"{program} gains privileges when it is started, which --no-new-privileges forbids",
        ]

"""Helpers for tests of commands on a terminal."""

import errno
import os
import select
import signal
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.processes import describe, of_environment, signal_all, state_of

CTRL_C, CTRL_Z, CTRL_BACKSLASH = "\x03", "\x1a", "\x1c"
TIMEOUT_S = 60


@pytest.fixture(params=["no terminal", "terminal"])
def tty(request: pytest.FixtureRequest) -> Iterator[tuple[str, ...]]:
    """A command prefix that gives a session leader a terminal, or an empty one.

    SIGHUP is ignored, because the leader's death would otherwise stop processes that polity has missed.
    """
    ours, theirs = os.openpty()
    prefix = "sh", "-c", """trap '' HUP; : <>"$0"; : </dev/tty; exec "$@" """, os.ttyname(theirs)
    yield prefix if request.param == "terminal" else ()
    os.close(ours)
    os.close(theirs)


class LoginShell:
    """An interactive shell on a terminal of its own, with default signals however the tests were started."""

    def __init__(self, shell: str, folder: Path, env: Mapping[str, str]) -> None:
        ours, theirs = os.openpty()
        self._terminal = os.fdopen(ours, "r+b", buffering=0)
        self._mark = f"LOGIN_SHELL_IN={folder}"
        self.screen = ""
        options = {"bash": ["--norc", "--noediting"], "zsh": ["--no-rcs", "--no-zle"]}.get(shell, [])
        self._shell = subprocess.Popen(
            ["setsid", "--ctty", "env", "--default-signal", self._mark, shell, *options, "-i"],
            env={**env, "HISTFILE": os.devnull, "TERM": "vt100"},
            cwd=folder,
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
        )
        os.close(theirs)
        self.type("ulimit -c 0\n")

    def type(self, text: str) -> None:
        self._terminal.write(text.encode())

    def see(self, text: str) -> None:
        while text not in self.screen:
            assert select.select([self._terminal], [], [], TIMEOUT_S)[0], self.screen
            self.screen += self._terminal.read(4096).decode(errors="replace")

    def hang_up(self) -> None:
        self._terminal.close()

    def wait_until_idle(self) -> None:
        """Wait until all processes that the shell has started are gone."""
        wait_for(
            lambda: set(of_environment(self._mark)) <= {self._shell.pid},
            TIMEOUT_S,
            "all jobs to end",
            seen=self._processes,
        )

    def _processes(self) -> str:
        return ", ".join(f"{describe([pid])} in state {state_of(pid)}" for pid in of_environment(self._mark))

    def close(self) -> None:
        signal_all(of_environment(self._mark), signal.SIGKILL)
        self.hang_up()
        self._shell.wait()


def read_to_end(terminal: int) -> bytes:
    """The remaining output of a terminal until its other end is closed."""
    shown = b""
    try:
        while piece := os.read(terminal, 4096):
            shown += piece
    except OSError as error:
        if error.errno != errno.EIO:  # Linux reports a closed other end by EIO
            raise
    return shown

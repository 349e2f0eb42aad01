"""How `polity run` and its command share a terminal."""

from __future__ import annotations

import os
import pty
import select
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.processes import state_of
from tests.run.process.watchdogs import TIMEOUT_S, Start
from tests.support.needs import demand


class Terminal:
    """A terminal with a shell, which has started a runner in a process group of its own."""

    def __init__(self, folder: Path, *argv: str, redirect: str = "") -> None:
        program = (
            "import sys; from pathlib import Path; from tests.run.jobs import make_runner, run; "
            "runner = make_runner(Path(sys.argv[1]), *sys.argv[2:]); "
            "print(run(runner)); runner.close()"
        )
        runner = [sys.executable, "-c", program, str(folder), *argv]
        self._ours, theirs = pty.openpty()
        self._shell = subprocess.Popen(
            ["setsid", "--ctty", "sh", "-mc", f'"$@" {redirect}; echo and back', "-", *runner],
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
        )
        os.close(theirs)
        self._seen = ""

    def type(self, text: str) -> None:
        """Type text; a control character is a letter typed with Ctrl."""
        os.write(self._ours, text.encode())

    def see(self, text: str) -> str:
        """Wait until the terminal shows this text, and return what is before it."""
        until = time.monotonic() + 20.0
        while text not in self._seen:
            ready, _, _ = select.select([self._ours], [], [], max(0.0, until - time.monotonic()))
            assert ready, f"only this is seen: {self._seen!r}"
            self._seen += os.read(self._ours, 4096).decode()
        return self._seen.partition(text)[0]

    @property
    def is_lent(self) -> bool:
        """Whether the command's process group may read from the terminal, and not the runner's."""
        with open(f"/proc/{os.tcgetpgrp(self._ours)}/cmdline", encoding="utf-8") as file:
            return "make_runner" not in file.read()

    def close(self) -> None:
        self._shell.wait(20.0)
        os.close(self._ours)


@pytest.mark.parametrize("redirect", ["", "</dev/null"], ids=["interactive", "redirected"])
@pytest.mark.parametrize("by", [(), ("runuser", "-u", "root", "--")], ids=["itself", "another user"])
@pytest.mark.slow
def test_a_command_that_reads_from_the_terminal_gets_it(
    tmp_path: Path, by: tuple[str, ...], redirect: str
) -> None:
    """This holds for /dev/tty too, which programs open to ask for a password."""
    demand("only root is let by runuser(1)" if by and os.geteuid() else None)
    text = "echo name?; read name </dev/tty && echo hello, $name"
    terminal = Terminal(tmp_path, *by, "/bin/sh", "-c", text, redirect=redirect)
    terminal.see("name?")
    wait_for(lambda: terminal.is_lent, 20.0, "the command has the terminal")
    terminal.type("\x1a")  # Ctrl-Z: the command is continued
    terminal.type("Ada\n")
    terminal.see("hello, Ada")
    terminal.see("code=0")
    terminal.close()


def test_with_stty_tostop_the_runner_can_still_write_messages(tmp_path: Path) -> None:
    runner = "read -r _ _ _ runner _ </proc/$PPID/stat"
    terminal = Terminal(
        tmp_path, "/bin/sh", "-c", f"echo go?; read x </dev/tty; {runner}; kill -TTOU $runner"
    )
    terminal.see("go?")
    wait_for(lambda: terminal.is_lent, 20.0, "the command has the terminal")
    terminal.type("\n")
    terminal.see("code=0")
    terminal.close()


def test_the_terminal_stays_with_polity_and_ctrl_c_reaches_the_command(tmp_path: Path) -> None:
    """In `polity run report -- make-report | less`, `less` has to read from the terminal."""
    trap = "trap 'echo interrupted; exit 4' INT; echo up; while :; do sleep 0.05; done"
    terminal = Terminal(tmp_path, "/bin/sh", "-c", trap, redirect="</dev/null")
    terminal.see("up")
    assert not terminal.is_lent
    terminal.type("\x1a")  # Ctrl-Z does nothing
    terminal.type("\x03")
    terminal.see("interrupted")
    assert "and back" not in terminal.see("code=4")
    terminal.close()


def test_a_command_stopped_from_the_terminal_is_continued(start: Start) -> None:
    runner = start("/bin/sleep", "60")
    pid = runner.go()
    # The watchdog is stopped first. Otherwise it may continue the command before this test sees it stopped.
    for target, number in ((runner.watchdog.pid, signal.SIGSTOP), (pid, signal.SIGTSTP)):
        os.kill(target, number)
        wait_for(lambda target=target: state_of(target) == "T", TIMEOUT_S, "it to be stopped")
    runner.watchdog.send_signal(signal.SIGCONT)
    wait_for(lambda: state_of(pid) != "T", TIMEOUT_S, "it to be continued")

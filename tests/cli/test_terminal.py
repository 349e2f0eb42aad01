"""What commands write to stdout and stderr, and what happens if they cannot."""

from __future__ import annotations

import os
import pty
import subprocess
import sys

import pytest

from polity_cli.cli.terminal import printable
from tests.support.commands import environment, listener, shell
from tests.support.terminals import read_to_end


def test_control_characters_are_escaped() -> None:
    assert printable("n1 \x1b[2J\r\n\x7f\u202e\udc80é") == "n1 \\x1b[2J\\r\\n\\x7f\\u202e\\udc80é"


@pytest.mark.parametrize("words", ["serf-config", "--help", "elect --help", "doctor --json"])
def test_a_closed_pipe_causes_no_traceback(words: str) -> None:
    done = shell(f"$polity {words} | true; echo ${{PIPESTATUS[0]}}")
    assert "Traceback" not in done.stderr
    assert "BrokenPipe" not in done.stderr
    assert done.stdout.strip() == ("7" if "doctor" in words else "0")


@pytest.mark.parametrize("words", ["serf-config", "who a", "who a --json", "--version"])
def test_closed_streams_cause_no_traceback(words: str) -> None:
    code = 7 if "who" in words else 0
    assert shell(f"$polity {words} >&-").returncode == code
    assert shell(f"$polity {words} 2>&-").returncode == code
    assert shell(f"$polity {words} >&- 2>&- <&-").returncode == code


def test_a_signal_while_stderr_is_blocked_does_not_change_the_exit_code() -> None:
    text = """
import os, signal
from polity_cli.cli import terminal
from polity_cli.cli.interruption import Interruption
unread, full = os.pipe()
os.set_blocking(full, False)
try:
    while True:
        os.write(full, bytes(4096))
except BlockingIOError:
    os.set_blocking(full, True)
os.dup2(full, 2)
interruption = Interruption()
interruption.listen(lambda: None)
terminal.never_wait_for_stderr()
terminal.say("the last line")
terminal._writer.end = lambda _: os.kill(os.getpid(), signal.SIGTERM)
terminal.exit_now(3)
"""
    assert subprocess.run([sys.executable, "-c", text], timeout=60).returncode == 3


def test_an_answer_that_cannot_be_written_is_a_failure() -> None:
    done = shell("$polity serf-config >/dev/full")
    assert done.returncode == 1
    assert "No space left" in done.stderr


def test_the_status_line_is_shown_and_removed() -> None:
    ours, theirs = pty.openpty()
    with listener() as (_, address):
        command = subprocess.Popen(
            [sys.executable, "-m", "polity_cli", "who", "a", "--timeout", "2", "--rpc-addr", address],
            env=environment(TERM="xterm"),
            stdout=subprocess.PIPE,
            stderr=theirs,
            text=True,
        )
        os.close(theirs)
        command.communicate(timeout=20)
    shown = read_to_end(ours)
    os.close(ours)
    assert command.returncode == 7
    waiting, told = shown.decode().rsplit("\r\x1b[K", 1)
    assert f"waiting for the Serf agent at {address}" in waiting
    assert told.startswith("polity: ")

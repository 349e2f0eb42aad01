"""What commands write to stdout and stderr, and what happens if a stream is closed, full or blocked."""

import os
import pty
import subprocess
import sys
import threading
from types import SimpleNamespace

import pytest

from polity_cli.cli.common import stderr
from polity_cli.cli.common.terminal import printable
from tests.support.commands import environment, listener, shell
from tests.support.terminals import read_to_end


def test_control_characters_are_escaped() -> None:
    assert printable("n1 \x1b[2J\r\n\x7f\u202e\udc80é") == "n1 \\x1b[2J\\r\\n\\x7f\\u202e\\udc80é"


@pytest.mark.slow
@pytest.mark.parametrize("words", ["serf-config", "--help", "elect --help", "doctor --json"])
def test_a_closed_pipe_causes_no_traceback(words: str) -> None:
    done = shell(f"$polity {words} | true; echo ${{PIPESTATUS[0]}}")
    assert "Traceback" not in done.stderr
    assert "BrokenPipe" not in done.stderr
    assert done.stdout.strip() == ("7" if "doctor" in words else "0")


@pytest.mark.slow
@pytest.mark.parametrize("words", ["serf-config", "who a", "who a --json", "--version"])
def test_closed_streams_cause_no_traceback(words: str) -> None:
    code = 7 if "who" in words else 0
    assert shell(f"$polity {words} >&-").returncode == code
    assert shell(f"$polity {words} 2>&-").returncode == code
    assert shell(f"$polity {words} >&- 2>&- <&-").returncode == code


def test_a_signal_while_stderr_is_blocked_does_not_change_the_exit_code() -> None:
    text = """
import os, signal
from polity_cli.cli import main
from polity_cli.cli.common import terminal
from polity_cli.cli.common.interruption import Interruption
unread, full = os.pipe()
os.set_blocking(full, False)
try:
    while True:
        os.write(full, bytes(4096))
except BlockingIOError:
    os.set_blocking(full, True)
def run_command():
    os.dup2(full, 2)
    Interruption().listen()
    terminal.never_wait_for_stderr()
    terminal.say("the last line")
    terminal._writer.flush = lambda _: os.kill(os.getpid(), signal.SIGTERM)
    return 3
main._run_command = run_command
main.main()
"""
    assert subprocess.run([sys.executable, "-c", text], timeout=60).returncode == 3


def test_an_answer_that_cannot_be_written_is_a_failure() -> None:
    done = shell("$polity serf-config >/dev/full")
    assert done.returncode == 1
    assert "No space left" in done.stderr


@pytest.mark.slow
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
    waiting, error = shown.decode().rsplit("\r\x1b[K", 1)
    assert f"waiting for the Serf agent at {address}" in waiting
    assert error.startswith("polity: ")


def test_output_to_a_hung_disk_does_not_block_the_caller(monkeypatch) -> None:
    is_back, written = threading.Event(), []

    def write(_, text):
        is_back.wait()
        written.append(text[:2])
        return len(written[-1])

    monkeypatch.setattr(stderr, "os", SimpleNamespace(write=write))
    writer = stderr.StderrWriter()
    writer.put(b"one, ")
    writer.put(b"two")
    writer.flush(0.01)
    assert written == []
    is_back.set()
    writer.flush(60)
    assert b"".join(written) == b"one, two"


def test_texts_are_queued_in_order_while_the_pipe_is_full_and_too_many_are_dropped() -> None:
    program = """
import os
from polity_cli.cli.common import stderr
reader, full = os.pipe()
os.set_blocking(full, False)
filled = os.write(full, bytes(1 << 20))
os.set_blocking(full, True)
os.dup2(full, 2)
stderr._MAX_QUEUED = 3
writer = stderr.StderrWriter()
for text in (b"a", b"b", b"c", b"dropped"):
    writer.put(text)
writer.flush(0.01)
os.read(reader, filled)
writer.flush(20)
os.write(1, os.read(reader, 100))
"""
    assert subprocess.check_output([sys.executable, "-c", program], timeout=30) == b"abc"


@pytest.mark.parametrize(("is_journal", "priority"), [(False, ""), (True, "<4>")])
def test_log_lines_are_escaped_and_have_a_priority_only_in_the_journal(tmp_path, is_journal, priority):
    program = """
from polity_cli.cli.common.terminal import log_to_terminal
from polity_cli.system.log import logger
log_to_terminal()
logger.debug("hidden")
logger.warning("%s holds 100%%", "n1\\n\\x1b")
"""
    path = tmp_path / "stderr"
    with path.open("w") as stderr:
        stream = f"{path.stat().st_dev}:{path.stat().st_ino}" if is_journal else ""
        subprocess.run([sys.executable, "-c", program], env=environment(JOURNAL_STREAM=stream), stderr=stderr)
    assert path.read_text() == f"{priority}polity: n1\\n\\x1b holds 100%\n"

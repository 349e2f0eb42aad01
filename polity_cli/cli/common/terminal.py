"""Writes to stdout and stderr.

stdout carries only the answer: text, or one JSON object. Everything else goes to stderr.
"""

import _thread
import contextlib
import logging
import os
import select
import signal
import sys
import threading
from collections.abc import Sequence
from math import inf
from typing import override

from polity_cli.cli.common.hint_location import with_same_location
from polity_cli.cli.common.stderr import StderrWriter
from polity_cli.errors import PolityError
from polity_cli.system import waits
from polity_cli.system.clock import SYSTEM
from polity_cli.system.log import JournalFormatter, LineFormatter, log_to, stderr_is_journal

# How long a finished command waits for a blocked stderr to accept the last lines.
_LAST_LINES_S = 5.0
_SHOWN_AFTER_S = 1.0
"""Most commands finish sooner than this, and a status line would only flicker."""
_BRIEF_WAIT_S = 0.5
"""A shorter wait, such as one call to Serf in a polling loop, does not replace the status line's text."""
_REDRAW_S = 0.1

_writer: StderrWriter | None = None
"""Writes to stderr after `never_wait_for_stderr`."""
_is_stdout_closed = False


def write_answer(text: str) -> bool:
    """Write a line to stdout, and return False if that fails. A closed pipe does not count as a failure."""
    if sys.stdout is None:
        return True
    status_line.make_room()
    try:
        sys.stdout.write(text + "\n")
        sys.stdout.flush()
    except BrokenPipeError:
        _close_stdout()
    except OSError as error:
        _close_stdout()
        print_error(PolityError(f"cannot write the answer to stdout: {error.strerror}"))
        return False
    return True


def has_reader() -> bool:
    """Return False if stdout is a pipe whose reader has exited, as `head` does."""
    if sys.stdout is None or _is_stdout_closed:
        return False
    poll = select.poll()
    poll.register(1, 0)  # errors are reported without being requested
    return not poll.poll(0)


def print_error(error: PolityError) -> None:
    """Write an error, its notes and its hint to stderr."""
    say(f"polity: {error}")
    for note in getattr(error, "__notes__", ()):
        say(f"  {note}")
    if error.hint:
        say(f"  {with_same_location(error.hint)}")


def say(text: str) -> None:
    """Write a line to stderr."""
    status_line.make_room()
    if _writer is not None:
        write_stderr(printable(text) + "\n")
        return
    if sys.stderr is None:
        return
    with contextlib.suppress(OSError):
        sys.stderr.write(printable(text) + "\n")
        sys.stderr.flush()


def log_to_terminal(prefix: str = "polity: ") -> None:
    """Print the log with `say`, each line after `prefix`."""
    formatter = JournalFormatter if stderr_is_journal() else LineFormatter
    handler = _SayHandler()
    handler.setFormatter(formatter(f"{prefix}%(message)s"))
    log_to(handler)


class _SayHandler(logging.Handler):
    @override
    def emit(self, record: logging.LogRecord) -> None:
        for line in self.format(record).split("\n"):
            say(line)


def write_stderr(text: str) -> None:
    """Write text to stderr, bypassing Python's buffer, so that a signal handler may call this."""
    if sys.stderr is None:
        return
    data = text.encode(sys.stderr.encoding or "ascii", "backslashreplace")
    if _writer is not None:
        _writer.put(data)
        return
    with contextlib.suppress(OSError):
        os.write(2, data)


def never_wait_for_stderr() -> None:
    """From now on, queue output while stderr is blocked. Only `flush` waits, for a few seconds at most."""
    global _writer

    _writer = StderrWriter()


def columns(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return the rows as lines with aligned columns."""
    cells = [[*map(printable, row)] for row in rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    return ["  ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in cells]


def printable(text: str) -> str:
    """Escape unprintable characters and newlines, so that remote names cannot control a terminal."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else repr(c)[1:-1] for c in text)


class StatusLine:
    """Shows what a command waits for, on one line of stderr. Writes nothing unless that is a terminal.

    The line appears once the command has been silent for a second, and any other output erases it. It shows
    the innermost `waiting_for` block, or else `text`. A thread draws it, because the command is blocked.
    """

    def __init__(self) -> None:
        self.text = ""
        self._shows_waits = True
        self._lock = threading.RLock()  # reentrant, because a signal handler may print
        self._due_s = inf
        self._drawn = ""
        self._has_thread = False

    @property
    def is_due(self) -> bool:
        """Whether the line has been started, and the command has been silent for long enough."""
        return SYSTEM.monotonic() >= self._due_s

    def start(self, text: str = "", *, shows_waits: bool = True) -> None:
        """Set `text`, and start the line if necessary. Without `shows_waits`, it shows only that text."""
        self.text = text
        self._shows_waits = shows_waits
        with self._lock:
            if self._due_s == inf and _has_terminal():
                self._due_s = SYSTEM.monotonic() + _SHOWN_AFTER_S
                waits.observe_this_thread()
                self._start_thread()

    def stop(self) -> None:
        """Remove the line until the next `start`. Do this before a prompt or a child uses the terminal."""
        with self._lock:
            self._due_s = inf
            self._draw("")

    def make_room(self) -> None:
        """Remove the line for a second, so that other output can be written."""
        with self._lock:
            self._due_s = max(self._due_s, SYSTEM.monotonic() + _SHOWN_AFTER_S)
            self._draw("")

    def reset_after_fork(self) -> None:
        """Leave the line to the parent, whose thread may have held the lock."""
        self._lock = threading.RLock()
        self._due_s = inf
        self._drawn = ""
        self._has_thread = False

    def _start_thread(self) -> None:
        if self._has_thread:
            return
        # The thread inherits this mask, so that all signals go to the main thread.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            with contextlib.suppress(RuntimeError):  # a command that is out of threads works without the line
                _thread.start_new_thread(self._keep_drawing, ())  # a signal can break `Thread.start`
                self._has_thread = True
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _keep_drawing(self) -> None:
        while True:
            SYSTEM.sleep(_REDRAW_S)
            with self._lock:
                if self._due_s == inf:
                    self._has_thread = False
                    return
                if self.is_due:
                    what = waits.innermost_wait(_BRIEF_WAIT_S) if self._shows_waits else None
                    self._draw(f"waiting for {what}" if what else self.text)

    def _draw(self, line: str) -> None:
        if line != self._drawn:
            write_stderr(f"\r\x1b[K{printable(line)[: _width() - 1]}")
            self._drawn = line


status_line = StatusLine()
os.register_at_fork(after_in_child=status_line.reset_after_fork)


def _has_terminal() -> bool:
    return sys.stderr is not None and sys.stderr.isatty() and os.environ.get("TERM") != "dumb"


def _width() -> int:
    try:
        return os.get_terminal_size(2).columns or 80  # some terminals report 0
    except OSError:
        return 80


def flush() -> None:
    """Write all buffered output. After `never_wait_for_stderr`, give up on stderr after a few seconds."""
    for stream in (sys.stdout, sys.stderr):
        # A stream that was closed at the start is None, which click may have wrapped.
        with contextlib.suppress(OSError, ValueError, AttributeError):
            stream.flush()
    if _writer is not None:
        _writer.flush(_LAST_LINES_S)


def _close_stdout() -> None:
    """Point stdout to /dev/null, so that Python does not fail again when it flushes."""
    global _is_stdout_closed

    _is_stdout_closed = True
    null_fd = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null_fd, sys.stdout.fileno())
    os.close(null_fd)

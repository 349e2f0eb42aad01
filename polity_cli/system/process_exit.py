"""Ends a `polity` command in the way that the calling shell expects, and leaves no child processes behind.

After Ctrl-C, bash stops a script only if the current command has died from SIGINT. If the command exits, even
with status 130, bash assumes that it has handled the key, and continues with the next step.
"""

import errno
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn, Protocol

from polity_cli.system.clock import SYSTEM
from polity_cli.system.threads import run_in_thread, unblock_reserved_signals

_LONGEST_START_S = 2.0
"""How long the exit waits for a child that is starting. Its program may be on a disk that hangs."""


class GroupLeader(Protocol):
    """A `subprocess.Popen` that has its own process group."""

    pid: int
    returncode: int | None


def foreground_group() -> int | None:
    """Return the foreground process group of this process's terminal, or None if there is no terminal."""
    try:
        terminal = os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK)  # a serial line would wait for a carrier
        try:
            return os.tcgetpgrp(terminal)
        finally:
            os.close(terminal)
    except OSError:
        return None


def _receives_ctrl_c() -> bool:
    group = foreground_group()
    # An enclosing `polity run` forwards Ctrl-C to a command that has left the foreground, like timeout(1).
    return group is not None and (group == os.getpgrp() or "POLITY_SEAT" in os.environ)


class ProcessExit:
    """Collects what has to happen when this process ends. It takes no lock, so signal handlers may use it."""

    def __init__(self) -> None:
        self._started_in_foreground = False
        self._is_interrupted = False
        self._has_forwarded_sigint = False
        self._children: set[GroupLeader] = set()
        self._starting: set[object] = set()
        self._is_exiting = False

    def note_start(self) -> None:
        """Record whether this process is the foreground job.

        Checking only at the exit would be too late: if Ctrl-C kills an outer script immediately, the user's
        shell takes the terminal back while an inner script is still waiting for polity.
        """
        self._started_in_foreground = _receives_ctrl_c()

    def note_signal(self, number: int, *, is_forwarded: bool = False) -> None:
        """Record a signal. If it `is_forwarded` to the user's command, that command may handle it."""
        if number != signal.SIGINT:
            return
        if is_forwarded:
            self._has_forwarded_sigint = True
        else:
            self._is_interrupted = True

    def start_child[Child: GroupLeader](self, start: Callable[[], Child]) -> Child:
        """Start a child, and kill its process group at the exit unless it has been reaped by then.

        `start` runs in another thread. In the main thread, a signal handler could end the command after the
        child has started but before its process ID is known.
        """
        try:
            started = run_in_thread("child start", lambda: self._start_and_record(start))
        except RuntimeError as error:  # threads count against the same limit as processes
            raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN)) from error
        return started.result()

    def _start_and_record[Child: GroupLeader](self, start: Callable[[], Child]) -> Child:
        self._starting.add(start)
        try:
            if self._is_exiting:
                raise OSError(errno.ECANCELED, os.strerror(errno.ECANCELED))
            unblock_reserved_signals()
            child = start()
            self._children -= {known for known in self._children.copy() if known.returncode is not None}
            self._children.add(child)
            return child
        finally:
            self._starting.discard(start)

    def exit(self, code: int) -> NoReturn:
        """Exit with `code`, or die from SIGINT after Ctrl-C. This skips the interpreter's cleanup."""
        self._kill_children()
        is_interrupted = self._is_interrupted or (self._has_forwarded_sigint and code == 128 + signal.SIGINT)
        if is_interrupted and (self._started_in_foreground or _receives_ctrl_c()):
            self.die_from(signal.SIGINT)
        os._exit(code)

    def die_from(self, number: int, _: object = None) -> NoReturn:
        """Kill the children, and then take the signal's default action. This is also a signal handler."""
        self._kill_children()
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)
        os._exit(128 + number)  # the first process of a container cannot kill itself

    def _kill_children(self) -> None:
        self._is_exiting = True
        until_s = SYSTEM.monotonic() + _LONGEST_START_S
        while self._starting and SYSTEM.monotonic() < until_s:
            SYSTEM.sleep(0.001)
        for child in self._children.copy():
            if child.returncode is None:
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(child.pid, signal.SIGKILL)


process_exit = ProcessExit()

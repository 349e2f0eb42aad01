"""Reports the signals that a terminal sends to the command, such as SIGINT for Ctrl-C.

A terminal signals only its foreground process group. If that is the command's group and the command handles
the signal, nothing outside the group can tell. The watchdog therefore puts a small process into the group.
It cannot join the group itself, because it has to survive the group's SIGKILL and SIGSTOP.

The listener writes one byte to a pipe for each signal. It blocks all signals, so that only SIGKILL ends it.
"""

import ctypes
import os
import select
import signal
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from functools import partial

from polity_cli.run.process.forking import Mask, fork
from polity_cli.run.process.parent_death import die_with_parent
from polity_cli.system import processes
from polity_cli.system.clock import SYSTEM
from polity_cli.system.process_stat import has_name

_TERMINAL_SIGNALS = frozenset((signal.SIGINT, signal.SIGQUIT, signal.SIGHUP))
_PR_SET_NAME = 15
_PR_GET_NAME = 16
_NAME = b"polity-keys"
_PING = 64
"""SIGRTMAX, which the listener echoes. Linux delivers lower numbers first, so earlier keys precede it."""
_RESUME_AFTER_S = 0.2
"""How long Ctrl-Z lasts. su(1) and editors react by stopping themselves, which has to precede SIGCONT."""


class KeyListener:
    """A child process in `group` that reports the terminal's signals. Raises OSError if it cannot start.

    It also passes them to the `enclosing` listeners, which belong to the `polity run` around this one.
    """

    def __init__(self, group: int, enclosing: Collection[int]) -> None:
        reader, writer = os.pipe()
        try:
            with _process_name(_NAME):  # The child inherits it, so a nested run never sees it unnamed.
                self.pid = fork(partial(_listen, os.getpid(), writer, enclosing), {writer}, reader, group)
        except OSError:
            os.close(reader)
            raise
        finally:
            os.close(writer)
        self.fd: int | None = reader
        """Becomes readable after a signal. None once the listener has been killed."""

    def read(self) -> list[int]:
        """Return the signals that have been reported since the last call."""
        return [number for number in self._receive(0.0) if number != _PING]

    def read_all(self, limit_s: float) -> list[int]:
        """Like `read`, but wait up to `limit_s` for the listener to report what it has received so far."""
        os.kill(self.pid, signal.SIGCONT)
        os.kill(self.pid, _PING)
        until_s = SYSTEM.monotonic() + limit_s
        numbers = b""
        while _PING not in numbers and (more := self._receive(until_s - SYSTEM.monotonic())):
            numbers += more
        return [number for number in numbers if number != _PING]

    def close(self) -> None:
        """Kill and reap the listener. Nothing else may reap it, or its process ID could be reused."""
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)
        if self.fd is not None:
            os.close(self.fd)

    def _receive(self, limit_s: float) -> bytes:
        if self.fd is None:
            return b""
        poll = select.poll()
        poll.register(self.fd, select.POLLIN)
        if not poll.poll(max(0.0, limit_s) * 1000):
            return b""
        numbers = os.read(self.fd, 4096)
        if not numbers:
            os.close(self.fd)
            self.fd = None
        return numbers


def listeners_in(group: int) -> list[int]:
    """Return the listeners in a process group."""
    return [pid for pid in processes.members(group) if has_name(pid, _NAME)]


@contextmanager
def _process_name(name: bytes) -> Iterator[None]:
    prctl = ctypes.CDLL(None).prctl
    previous = ctypes.create_string_buffer(16)
    prctl(_PR_GET_NAME, previous, 0, 0, 0)
    prctl(_PR_SET_NAME, name, 0, 0, 0)
    try:
        yield
    finally:
        prctl(_PR_SET_NAME, previous, 0, 0, 0)


def _listen(watchdog: int, reports: int, enclosing: Collection[int], _: Mask) -> None:
    die_with_parent(watchdog)
    # Between listeners, real-time signals stand for the keys, because a plain SIGINT may come from anyone.
    passed_on = {signal.SIGRTMIN + number: number for number in _TERMINAL_SIGNALS}
    while True:
        received = signal.sigwaitinfo({*_TERMINAL_SIGNALS, *passed_on, signal.SIGTSTP, _PING})
        number = passed_on.get(received.si_signo, received.si_signo)
        is_from_kernel = received.si_code > 0
        if number == _PING:
            os.write(reports, bytes([number]))
        elif number == signal.SIGTSTP:
            # The watchdog sees only the first process, which may keep running while its children stop.
            SYSTEM.sleep(_RESUME_AFTER_S)
            os.killpg(0, signal.SIGCONT)
        elif is_from_kernel or received.si_signo in passed_on:
            alive = [pid for pid in enclosing if has_name(pid, _NAME)]
            processes.signal_all(alive, signal.SIGRTMIN + number)
            os.write(reports, bytes([number]))

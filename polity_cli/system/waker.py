"""Provides an interruptible sleep for a thread that enforces a deadline."""

import select
import socket
from contextlib import suppress

from polity_cli.system.clock import DAY_S, boottime_s
from polity_cli.system.timers import Alarm


class Waker:
    """Sleeps on a clock that counts while the machine is suspended. Raises OSError."""

    def __init__(self) -> None:
        self._alarm = Alarm()
        self._read_end, self._write_end = socket.socketpair()

    def wake(self, *_: object) -> None:
        """Interrupt the current or next sleep. Any thread or signal handler may call this at any time."""
        with suppress(OSError):
            self._write_end.send(b".", socket.MSG_DONTWAIT)

    def sleep_until(self, at_s: float, *fds: int) -> set[int]:
        """Sleep until `at_s` (see `boottime_s`) or until one of `fds` is readable. Return the ready fds."""
        self._alarm.set(min(at_s, boottime_s() + DAY_S))
        ready = select.poll()
        for fd in (self._alarm.fileno(), self._read_end.fileno(), *fds):
            ready.register(fd, select.POLLIN)
        ready_fds = {fd for fd, _ in ready.poll()}
        with suppress(BlockingIOError):
            self._read_end.recv(4096, socket.MSG_DONTWAIT)
        return ready_fds.intersection(fds)

    def close(self) -> None:
        self._write_end.close()
        self._read_end.close()
        self._alarm.close()

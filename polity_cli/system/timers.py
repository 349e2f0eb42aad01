"""Provides kernel timers that keep counting during suspend, unlike the timeouts of Python."""

import ctypes
import os
import select
import signal
import time
from contextlib import suppress
from functools import cache

_SIGEV_SIGNAL = 0
_TIMER_ABSTIME = 1


class _SignalEvent(ctypes.Structure):
    """`struct sigevent` of sigevent(7). The padding makes it at least as long as the kernel's."""

    _fields_ = (
        ("value", ctypes.c_void_p),
        ("signal", ctypes.c_int),
        ("notify", ctypes.c_int),
        ("padding", ctypes.c_int * 14),
    )


class KillTimer:
    """Kills this process at a set time, without needing a thread or the GIL. See timer_create(2).

    A child process does not inherit the timer. Raises OSError.
    """

    def __init__(self) -> None:
        self._id = ctypes.c_void_p()
        event = _SignalEvent(None, _fatal_signal(), _SIGEV_SIGNAL)
        _check(_library().timer_create(time.CLOCK_BOOTTIME, ctypes.byref(event), ctypes.byref(self._id)))

    def set(self, at_s: float) -> None:
        """Schedule the kill for `at_s` on the `boottime_s` clock, replacing any previous time."""
        _check(_library().timer_settime(self._id, _TIMER_ABSTIME, _once_at(at_s), None))

    def close(self) -> None:
        _library().timer_delete(self._id)


class Alarm:
    """Wakes one thread. Any thread may set it. See timerfd_create(2). Raises OSError."""

    def __init__(self) -> None:
        self._fd = os.timerfd_create(time.CLOCK_BOOTTIME)

    def set(self, at_s: float) -> None:
        """Set the alarm for `at_s` on the `boottime_s` clock, replacing any previous time."""
        os.timerfd_settime(self._fd, flags=os.TFD_TIMER_ABSTIME, initial=at_s)

    def fileno(self) -> int:
        return self._fd

    def wait(self) -> None:
        poller = select.poll()
        poller.register(self._fd, select.POLLIN)
        poller.poll()

    def close(self) -> None:
        os.close(self._fd)


def _fatal_signal() -> int:
    """Return a signal that kills this process.

    PID 1 receives only the signals that it handles (pid_namespaces(7)), so in that case _exit(2) is installed
    as a handler.
    """
    if os.getpid() != 1:
        return signal.SIGKILL
    libc = ctypes.CDLL(None)
    libc.signal(int(signal.SIGRTMAX), libc._exit)
    return signal.SIGRTMAX


def _once_at(at_s: float) -> ctypes.Array[ctypes.c_long]:
    """Return a `struct itimerspec` that fires once."""
    return (ctypes.c_long * 4)(0, 0, int(at_s), int(at_s % 1 * 1e9))


@cache
def _library() -> ctypes.CDLL:
    with suppress(OSError):
        return ctypes.CDLL("librt.so.1", use_errno=True)  # glibc before 2.34 has the timers only here
    return ctypes.CDLL(None, use_errno=True)


def _check(result: int) -> None:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))

"""A timer of the kernel that kills this process. It needs neither a thread nor the interpreter lock."""

import ctypes
import os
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
    """See timer_create(2); the standard library has no timer that counts while the machine sleeps.

    A child process does not inherit the timer. Raises OSError.
    """

    def __init__(self) -> None:
        self._id = ctypes.c_void_p()
        event = _SignalEvent(None, signal.SIGKILL, _SIGEV_SIGNAL)
        _check(_library().timer_create(time.CLOCK_BOOTTIME, ctypes.byref(event), ctypes.byref(self._id)))

    def set(self, at_s: float) -> None:
        """Kill at this time, by `boottime_s`, instead of at any earlier setting."""
        interval_and_time = (ctypes.c_long * 4)(0, 0, int(at_s), int(at_s % 1 * 1e9))
        _check(_library().timer_settime(self._id, _TIMER_ABSTIME, interval_and_time, None))

    def close(self) -> None:
        _library().timer_delete(self._id)


@cache
def _library() -> ctypes.CDLL:
    with suppress(OSError):
        return ctypes.CDLL("librt.so.1", use_errno=True)  # glibc before 2.34 has the timers only here
    return ctypes.CDLL(None, use_errno=True)


def _check(result: int) -> None:
    if result:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))

"""Provides the clocks and random numbers that all other modules use, from one replaceable source.

Keys and tokens come from `secrets` instead, so that no source can make them predictable.
"""

import os
import time as os_time
from collections.abc import Iterable

from polity_cli.errors import BadInput

DAY_S = 86_400


class SystemSource:
    """Reads the kernel's clocks and random numbers. It has no state that a forked process could repeat."""

    monotonic = staticmethod(os_time.monotonic)
    thread_time = staticmethod(os_time.thread_time)
    random_bytes = staticmethod(os.urandom)

    def time(self) -> float:
        return os_time.time()

    def sleep(self, seconds: float) -> None:
        os_time.sleep(seconds)  # gevent may replace it after this module was imported

    def boottime_s(self) -> float:
        if not hasattr(os_time, "CLOCK_BOOTTIME"):  # not Linux, where only `polity_cli.testing` runs
            return os_time.monotonic()
        return os_time.clock_gettime(os_time.CLOCK_BOOTTIME)

    def boot_id(self) -> str:
        try:
            with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
                return file.read().strip()
        except OSError:
            return ""

    def uniform(self, low: float, high: float) -> float:
        fraction = int.from_bytes(os.urandom(4)) / 2**32  # importing `random` would slow down the hook
        return low + (high - low) * fraction

    def for_session(self) -> SystemSource:
        """Return the source for one session with the voters. A simulation seeds each one separately."""
        return self


SYSTEM = SystemSource()
"""Use this directly only to compare with the time of a real file, or to wait for a real thread or process."""
source = SYSTEM
"""The source behind the functions below. Tests and simulations replace it."""


def monotonic() -> float:
    return source.monotonic()


def time() -> float:
    return source.time()


def thread_time() -> float:
    return source.thread_time()


def sleep(seconds: float) -> None:
    source.sleep(seconds)


def boottime_s() -> float:
    """Return the seconds since the machine booted, including those in which it was suspended."""
    return source.boottime_s()


def boot_id() -> str:
    """Return the kernel's boot ID. Times from another boot are not comparable.

    It is empty in services that may not read it (systemd's `ProcSubset=pid`).
    """
    return source.boot_id()


def random_bytes(count: int) -> bytes:
    return source.random_bytes(count)


def uniform(low: float, high: float) -> float:
    return source.uniform(low, high)


def shuffled[T](items: Iterable[T]) -> list[T]:
    return sorted(items, key=lambda _: uniform(0, 1))


def utc(at: int) -> str:
    """Format a Unix time as an ISO 8601 UTC timestamp, for JSON."""
    return os_time.strftime("%Y-%m-%dT%H:%M:%SZ", os_time.gmtime(at))


def backoff_s(failures: int, first_s: float, longest_s: float) -> float:
    """Return the delay after this many consecutive failures. It doubles with each failure."""
    return min(longest_s, first_s * 2.0 ** min(failures - 1, 64))


class Deadline:
    """The moment at which an operation gives up. All steps of the operation share one deadline."""

    def __init__(self, timeout_s: float) -> None:
        """Set the deadline `timeout_s` from now. Raises BadInput for 0 or less."""
        if not timeout_s > 0:
            raise BadInput(f"the time limit must be above 0 seconds, not {timeout_s:g}")
        self.at_s = monotonic() + timeout_s

    def left_s(self) -> float:
        return max(0.0, self.at_s - monotonic())

    def within(self, timeout_s: float) -> Deadline:
        """Return the earlier of this deadline, which may have passed, and `timeout_s` from now."""
        if timeout_s >= self.left_s():
            return self
        return Deadline(timeout_s)

"""Provides a clock for timeouts and leases that ignores wall clock changes, and formats times for JSON."""

import time
from collections.abc import Callable
from time import monotonic

from polity_cli.errors import BadInput

DAY_S = 86_400


def boottime_s() -> float:
    """Return the seconds since the machine booted, including those in which it was suspended."""
    if not hasattr(time, "CLOCK_BOOTTIME"):  # not Linux, where only `polity_cli.testing` runs
        return monotonic()
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def sleep(seconds: float) -> None:
    """Call `time.sleep`, which gevent may replace after the caller was imported."""
    time.sleep(seconds)


def boot_id() -> str:
    """Return the kernel's boot ID. Times from another boot are not comparable.

    It is empty in services that may not read it (systemd's `ProcSubset=pid`).
    """
    try:
        with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
            return file.read().strip()
    except OSError:
        return ""


def utc(at: int) -> str:
    """Format a Unix time as an ISO 8601 UTC timestamp, for JSON."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(at))


def backoff_s(failures: int, first_s: float, longest_s: float) -> float:
    """Return the delay after this many consecutive failures. It doubles with each failure."""
    return min(longest_s, first_s * 2.0 ** min(failures - 1, 64))


class Deadline:
    """The moment at which an operation gives up. All steps of the operation share one deadline."""

    def __init__(self, timeout_s: float, clock: Callable[[], float] | None = None) -> None:
        """Set the deadline `timeout_s` from now. Raises BadInput for 0 or less."""
        if not timeout_s > 0:
            raise BadInput(f"the time limit must be above 0 seconds, not {timeout_s:g}")
        self._clock = clock or monotonic  # not a default argument, which the simulator could not replace
        self.at_s = self._clock() + timeout_s

    def left_s(self) -> float:
        return max(0.0, self.at_s - self._clock())

    def within(self, timeout_s: float) -> "Deadline":
        """Return the earlier of this deadline, which may have passed, and `timeout_s` from now."""
        if timeout_s >= self.left_s():
            return self
        return Deadline(timeout_s, self._clock)

"""The clock for time limits and leases, which no change of the wall clock affects; times for JSON."""

from __future__ import annotations

import time


def boottime_s() -> float:
    """Return the seconds since the machine booted, including those in which it was suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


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
    """A time in seconds since 1970, for JSON."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(at))

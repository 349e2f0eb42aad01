"""Reads a process's ancestry, start time, name and ignored signals from /proc."""

import os
from collections.abc import Iterator


def stat_field(pid: int, number: int) -> int:
    """Return a field of /proc/PID/stat, numbered as in proc(5). Raises OSError.

    Field 4 is the parent, 8 the terminal's foreground group, 9 has the flags, and 33 the ignored signals.
    """
    with open(f"/proc/{pid}/stat", "rb") as file:
        return int(file.read().rpartition(b")")[2].split()[number - 3])


def ancestors() -> Iterator[int]:
    """Yield this process's ancestors, starting with its parent. Raises OSError."""
    pid = os.getppid()
    while pid:
        yield pid
        pid = stat_field(pid, 4)


def start_tick_of(pid: int) -> int | None:
    """Return when a process started, in clock ticks since the boot, or None if it is gone or hidden."""
    try:
        return stat_field(pid, 22)
    except OSError:
        return None


def ignores_signal(pid: int, number: int) -> bool:
    """Return whether a process is known to ignore a signal."""
    try:
        return bool(stat_field(pid, 33) & (1 << (number - 1)))
    except OSError:
        return False


def has_name(pid: int, name: bytes) -> bool:
    """Return whether a process is known to have this name, as ps(1) shows it."""
    try:
        with open(f"/proc/{pid}/comm", "rb") as file:
            return file.read() == name + b"\n"
    except OSError:
        return False

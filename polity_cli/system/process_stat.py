"""Reads a process's ancestry, start time, name and ignored signals from /proc."""

import os
from collections.abc import Iterator

_PF_EXITING = 0x4


def stat_fields(pid: int, *numbers: int) -> list[str]:
    """Return fields of /proc/PID/stat, from the third on, by their numbers in proc(5). Raises OSError.

    Field 3 is the state, 4 the parent, 8 the terminal's foreground group, 9 has the flags, 22 the start time,
    and 33 the ignored signals.
    """
    with open(f"/proc/{pid}/stat", encoding="ascii", errors="replace") as file:
        fields = file.read().rpartition(")")[2].split()  # the name before it may contain anything
    return [fields[number - 3] for number in numbers]


def stat_field(pid: int, number: int) -> int:
    """Return one numeric field of `stat_fields`. Raises OSError."""
    return int(stat_fields(pid, number)[0])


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


def is_exiting(pid: int) -> bool:
    """Return whether a process is known to be a zombie, or to be on the kernel's way to becoming one."""
    try:
        return bool(stat_field(pid, 9) & _PF_EXITING)
    except OSError:
        return False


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

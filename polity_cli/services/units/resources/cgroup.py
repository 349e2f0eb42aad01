"""Finds and kills the processes of a control group, without the help of systemd, which may be busy."""

import os
import signal
from collections.abc import Iterable
from contextlib import suppress

from polity_cli.system import processes

STOP_VARIABLE = "SERVICE_RESULT"
_MOUNTS = ("/sys/fs/cgroup", "/sys/fs/cgroup/systemd")
"""Where systemd keeps its groups: with version 2 of cgroups, and with version 1."""


def mount() -> str | None:
    """Return the folder of the root group, or None if this process cannot see it."""
    return next((path for path in _MOUNTS if os.path.exists(f"{path}/cgroup.procs")), None)


def processes_in(groups: Iterable[str]) -> set[int]:
    """Return the processes in and below these groups, given as values of systemd's ControlGroup property."""
    root = mount()
    pids: set[int] = set()
    for group in groups:
        for folder, _, _ in os.walk(f"{root}{group}"):
            # systemd removes a group when it is empty. A threaded group lists its processes in its parent.
            with suppress(OSError), open(f"{folder}/cgroup.procs") as file:
                pids.update(map(int, file))
    return pids


def kill(groups: Iterable[str]) -> set[int]:
    """Kill the processes in these groups, and return their IDs.

    This includes processes that are forked in the meantime, but not stop commands.
    """
    groups = list(groups)
    killed: set[int] = set()
    # 0 stands for a process that this PID namespace cannot see.
    while new := {pid for pid in processes_in(groups) - killed - {0} if not is_stop_command(pid)}:
        processes.signal_all(new, signal.SIGKILL)
        killed |= new
    return killed


def is_stop_command(pid: int) -> bool:
    """Return whether a process belongs to ExecStop= or ExecStopPost=."""
    # Only those commands get the variable (systemd.exec(5)), and each leads its own session.
    for candidate_pid in (pid, processes.session_of(pid)):
        with suppress(OSError), open(f"/proc/{candidate_pid}/environ", "rb") as file:
            if f"\0{STOP_VARIABLE}=".encode() in b"\0" + file.read():
                return True
    return False

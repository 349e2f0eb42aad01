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
    """The folder of the root group, or None if this process cannot see it."""
    return next((path for path in _MOUNTS if os.path.exists(f"{path}/cgroup.procs")), None)


def processes_in(groups: Iterable[str]) -> set[int]:
    """The processes of these groups, named as by systemd's ControlGroup, and of the groups below them."""
    root, found = mount(), set[int]()
    for group in groups:
        for folder, _, _ in os.walk(f"{root}{group}"):
            # systemd removes a group when it is empty. A threaded group lists its processes in its parent.
            with suppress(OSError), open(f"{folder}/cgroup.procs") as file:
                found.update(map(int, file))
    return found


def kill(groups: Iterable[str]) -> set[int]:
    """Kill the processes, also those that are forked meanwhile, but no stop command. Returns the killed."""
    groups, killed = list(groups), set[int]()
    # 0 stands for a process that this PID namespace cannot see.
    while new := {pid for pid in processes_in(groups) - killed - {0} if not is_stop_command(pid)}:
        processes.signal_all(new, signal.SIGKILL)
        killed |= new
    return killed


def is_stop_command(pid: int) -> bool:
    """Only ExecStop= and ExecStopPost= get this variable (systemd.exec(5)). Each leads its own session."""
    for member in (pid, processes.session_of(pid)):
        with suppress(OSError), open(f"/proc/{member}/environ", "rb") as file:
            if f"\0{STOP_VARIABLE}=".encode() in b"\0" + file.read():
                return True
    return False

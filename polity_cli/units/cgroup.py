"""Finds and kills the processes of a control group, without the help of systemd, which may be busy."""

import os
import signal
from collections.abc import Iterable
from contextlib import suppress

from polity_cli.system import processes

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


def send(groups: Iterable[str], number: int) -> None:
    """Send a signal to each process once. KILL also reaches those that are forked meanwhile."""
    groups, done = list(groups), {0}  # 0 stands for a process that this PID namespace cannot see
    while new := processes_in(groups) - done:
        processes.signal_all(new, number)
        done |= new
        if number != signal.SIGKILL:
            break

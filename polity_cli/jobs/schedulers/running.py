"""Shows whether a job's command is running on this node, without asking Serf or the voters.

A runner that only waits for its turn does not count. systemd knows the runner of a unit, so its processes
show the answer. Cron does not, so the runner of a job in a crontab listens on an abstract socket (unix(7))
while the command runs. The kernel closes the socket even if the runner is killed, and tells a caller who is
listening. A locked file would be shared with the other nodes if it was in a shared home directory.
"""

import hashlib
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from polity_cli.core.consensus.names import composed
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.system import processes, systemd
from polity_cli.system.threads import start_thread
from polity_cli.system.unit_files import read

_CREDENTIALS = struct.Struct("=iII")
"""The kernel's `struct ucred`: the process, user and group ID."""


def runs_in_unit(units: JobUnits) -> bool:
    """Return whether the job's scheduled or manual unit is running the command. Raises Unfit."""
    if not systemd.is_running():
        return False
    states = systemd.show([units.service, units.manual], ["MainPID"])
    return any(_has_command(int(state["MainPID"] or 0)) for state in states)


def _has_command(runner: int) -> bool:
    """Return whether the runner's watchdog has a child, which is the command or a process that it has left.

    The watchdog is a fork, so it has the runner's arguments, unlike a child such as an `only_if`.
    """
    arguments = read(f"/proc/{runner}/cmdline")
    forks = (child for child in processes.children(runner) if read(f"/proc/{child}/cmdline") == arguments)
    return any(list(processes.children(watchdog)) for watchdog in forks)


@contextmanager
def showing_run(role: str) -> Iterator[None]:
    """Make `runner_of` return this process for the duration of the block."""
    with ExitStack() as stack:
        with suppress(OSError):  # the job must run anyway
            listener = stack.enter_context(socket.socket(socket.AF_UNIX))
            listener.bind(_address(role))
            listener.listen()
            stack.callback(start_thread("show run", _discard_probes, listener).join)
            stack.callback(listener.shutdown, socket.SHUT_RDWR)
        yield


def _discard_probes(listener: socket.socket) -> None:
    """Accept and close connections until the shutdown, because a full backlog would hide the run."""
    with suppress(OSError):
        while True:
            listener.accept()[0].close()


def runner_of(role: str) -> int | None:
    """Return the ID of the process that is running the command of this user's job in a crontab, or None."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        probe.connect(_address(role))
        credentials = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        pid, listening_uid, _ = _CREDENTIALS.unpack(credentials)
        if listening_uid == os.geteuid():  # any user can bind the name
            return int(pid)
    return None


def _address(role: str) -> str:
    # Hashed, because a role may be too long for the name of a socket.
    return f"\0polity-job {os.geteuid()} {hashlib.sha256(os.fsencode(composed(role))).hexdigest()}"

"""Keeps a service's disks mounted until its `--with` jobs have stopped.

A job that outlived the mount would write to the root disk, where the next mount hides its files.
The wait ends with the service's stop timeout, and the job is then killed with the service. If a job survives
SIGKILL because its disk hangs, the unmount is tried anyway, and the role is blocked until it succeeds.

A job registers before it checks the service's permit, and the supervisor removes the permit before it lists
the jobs. So either the job does not start, or the supervisor sees it. A registration is a locked file outside
the supervisor's runtime folder, because it must survive a crash of the supervisor.
"""

import fcntl
import glob
import os
import signal
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress

from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system import processes
from polity_cli.system.log import logger


@contextmanager
def registered(service: ManagedService, job: str, mount_points: Iterable[str]) -> Iterator[None]:
    """Register this process as the runner of a job that uses the service's disks.

    It also keeps the mount points open, so that the kernel refuses an unmount by anyone else, such as an
    operator's `systemctl stop`.
    """
    path = f"{_prefix(service)}{os.getpid()}"
    with ExitStack() as stack:
        try:
            for point in mount_points:
                stack.callback(os.close, os.open(point, os.O_PATH))
            fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
            stack.callback(_unregister, path, fd)
            fcntl.flock(fd, fcntl.LOCK_EX)
            os.write(fd, os.fsencode(job))
        except OSError as error:
            logger.warning(
                "the service's disk may be unmounted before the job %s has stopped: %s", job, error
            )
        yield


def running(service: ManagedService) -> dict[str, list[int]]:
    """Return the processes of each registered job whose command is still running, by the job's name."""
    prefix = _prefix(service)
    jobs = {}
    for path in glob.glob(f"{glob.escape(prefix)}*"):
        with suppress(OSError, ValueError), open(path, errors="replace") as file:
            runner = int(path.removeprefix(prefix))
            if _is_locked(file.fileno()) and (pids := command_processes(runner)):
                jobs[file.read()] = pids
    return jobs


def kill(service: ManagedService) -> list[str]:
    """Kill the commands of all registered jobs, and return the names of those jobs."""
    jobs = running(service)
    for pids in jobs.values():
        processes.signal_all(pids, signal.SIGKILL)
    return list(jobs)


def command_processes(runner: int) -> list[int]:
    """Return the live processes of a job's command, without the runner and its watchdog.

    Those two record the job's result, which may take long without a quorum, and do not write to the disk.
    A killed process is omitted too, because it can hang on a dead disk indefinitely. It cannot start another
    write, and its open files keep the mount busy.
    """
    pids = []
    for watchdog in processes.children(runner):
        pids += [pid for pid in processes.family(watchdog) if pid != watchdog]
    return [
        pid for pid in pids if processes.state_of(pid) not in ("", "Z") and not processes.is_being_killed(pid)
    ]


def _is_locked(fd: int) -> bool:
    """Return whether the runner is alive. If it was killed, another process may have its ID by now."""
    try:
        fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    return False


def _unregister(path: str, fd: int) -> None:
    with suppress(OSError):
        os.unlink(path)
    os.close(fd)


def _prefix(service: ManagedService) -> str:
    return f"{service.runtime_folder},job-"

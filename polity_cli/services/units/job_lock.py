"""Lets a `--with` job signal to the supervisor that it is running, and may stop the service temporarily.

Each job holds a shared lock on one file, which the kernel releases even if the job is killed. A job also
records there when it finished, because the supervisor may notice the job's last stop only afterwards.
"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from math import inf

from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system.clock import monotonic

_TIME_BYTES = 24
"""Timestamps are padded to this length, so that each write completely replaces the previous one."""


@contextmanager
def held(service: ManagedService) -> Iterator[None]:
    """Mark a job as running for the duration of the block."""
    with ExitStack() as stack:
        with suppress(OSError):  # the supervisor has just exited, which also stops its services
            fd = os.open(_path(service), os.O_RDWR | os.O_CREAT, 0o600)
            stack.callback(_leave, fd)
            fcntl.flock(fd, fcntl.LOCK_SH)
        yield


def held_until_s(service: ManagedService) -> float:
    """Return when the last job finished, by `time.monotonic`.

    The result is inf while a job is running, and 0 if the time is unknown.
    """
    try:
        with open(_path(service), "rb") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return float(file.read(_TIME_BYTES))
    except BlockingIOError:
        return inf
    except OSError, ValueError:
        return 0.0


def _leave(fd: int) -> None:
    with suppress(OSError):
        os.pwrite(fd, f"{monotonic():{_TIME_BYTES}.6f}".encode(), 0)
    os.close(fd)


def _path(service: ManagedService) -> str:
    return f"{service.runtime_folder}/jobs"

"""Locks between processes: flock(2) on files that are never replaced.

The kernel ends such a lock when the last descriptor of the opened file is closed. So a process that is killed
leaves no lock behind, and a child that inherits the descriptor keeps the file locked after its parent's end.
"""

import fcntl
import os
from collections.abc import Callable
from time import monotonic, sleep

_POLL_S = (0.001, 0.05)
"""The first pause between two attempts, and the longest: each pause is twice the one before."""


def acquire(
    path: str,
    timeout_s: float = 0.0,
    *,
    flags: int = os.O_RDWR | os.O_CREAT,
    mode: int = 0o600,
    give_up: Callable[[int], bool] = lambda fd: False,
) -> int | None:
    """Lock the file at `path` and return its descriptor; None if it stays locked for `timeout_s` seconds.

    Close the descriptor to end the lock, or call `release` if a child may have inherited it. `give_up` gets a
    descriptor of the file after each failed attempt, and ends the wait by returning True. Raises OSError.
    """
    deadline_s = monotonic() + timeout_s
    pause_s, longest_s = _POLL_S
    while True:
        fd = _open(path, flags, mode)
        try:
            while not _try(fd, fcntl.LOCK_EX):
                if give_up(fd) or (left_s := deadline_s - monotonic()) <= 0:
                    os.close(fd)
                    return None
                sleep(min(pause_s, left_s))
                pause_s = min(pause_s * 2, longest_s)
            if _is_at(fd, path):
                return fd
        except BaseException:
            os.close(fd)
            raise
        os.close(fd)  # The file was removed or replaced meanwhile: other processes will lock the new one.


def release(fd: int) -> None:
    """End a lock at once, also for children that have inherited the descriptor, and close it."""
    fcntl.flock(fd, fcntl.LOCK_UN)
    os.close(fd)


def is_locked(path: str) -> bool:
    """Whether a process has locked the file; False if there is no such file or this user may not read it.

    This takes a shared lock for an instant, so `acquire` should wait a little where others look.
    """
    try:
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError:
        return False
    try:
        return not _try(fd, fcntl.LOCK_SH)
    finally:
        os.close(fd)


def _open(path: str, flags: int, mode: int) -> int:
    # O_NONBLOCK: if somebody has put a pipe at this path, opening it must not block.
    flags |= os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK
    try:
        # In folders like /tmp the kernel refuses O_CREAT for others' files (sysctl fs.protected_regular).
        fd = os.open(path, flags & ~os.O_CREAT)
    except FileNotFoundError:
        if not flags & os.O_CREAT:
            raise
        fd = os.open(path, flags, mode)
    if fd <= 2:
        # This process was started without stdin, stdout or stderr. Output must not land in the lock file.
        low, fd = fd, fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, 3)
        os.close(low)
    return fd


def _try(fd: int, operation: int) -> bool:
    try:
        fcntl.flock(fd, operation | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _is_at(fd: int, path: str) -> bool:
    try:
        return os.path.samestat(os.fstat(fd), os.stat(path, follow_symlinks=False))
    except FileNotFoundError:
        return False

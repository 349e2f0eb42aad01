"""Provides locks between processes, using flock(2) on files that are never replaced.

The kernel releases such a lock when the last descriptor of the open file is closed. So a killed process
leaves no lock behind, and a child that inherits the descriptor keeps the lock after its parent exits.
"""

import os
import stat
from collections.abc import Callable
from contextlib import suppress

from polity_cli.system.clock import backoff_s, monotonic, sleep

with suppress(ImportError):  # `polity_cli.testing` runs on any system
    import fcntl

# The delay between attempts doubles from the first value up to the second.
_FIRST_DELAY_S = 0.001
_MAX_DELAY_S = 0.05
"""flock(2) has no time limit. Most locks are held for an instant, and a long wait should cost little."""


def acquire(
    path: str,
    timeout_s: float = 0.0,
    *,
    flags: int = os.O_RDWR | os.O_CREAT,
    mode: int = 0o600,
    give_up: Callable[[int], bool] = lambda fd: False,
) -> int | None:
    """Lock the file at `path` and return its descriptor; None if it stays locked for `timeout_s` seconds.

    To unlock, close the descriptor, or call `release` if a child may have inherited it. After each failed
    attempt `give_up` is called with the file's descriptor, and can return True to stop waiting. Raises
    OSError.
    """
    deadline_s = monotonic() + timeout_s
    failures = 0
    while True:
        fd = _open(path, flags, mode)
        try:
            while not _try_lock(fd, fcntl.LOCK_EX):
                if give_up(fd) or (left_s := deadline_s - monotonic()) <= 0:
                    os.close(fd)
                    return None
                failures += 1
                sleep(min(backoff_s(failures, _FIRST_DELAY_S, _MAX_DELAY_S), left_s))
            if _is_same_file(fd, path):
                return fd
        except BaseException:
            os.close(fd)
            raise
        os.close(fd)  # The file was removed or replaced meanwhile, so lock the new file instead.


def acquire_open(fd: int, timeout_s: float) -> int | None:
    """Lock an open file, like `acquire`. This closes `fd` and returns a new descriptor, or None."""
    deadline_s = monotonic() + timeout_s
    failures = 0
    try:
        while not _try_lock(fd, fcntl.LOCK_EX):
            if monotonic() >= deadline_s:
                return None
            failures += 1
            sleep(backoff_s(failures, _FIRST_DELAY_S, _MAX_DELAY_S))
        return fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, 3)  # never stdin, stdout or stderr
    finally:
        os.close(fd)


def release(fd: int) -> None:
    """Unlock the file, even if children have inherited the descriptor, and close the descriptor."""
    fcntl.flock(fd, fcntl.LOCK_UN)
    os.close(fd)


def is_locked(path: str) -> bool:
    """Return whether a process has locked the file; False if the file is missing or unreadable.

    This takes a shared lock for an instant, so `acquire` needs a short time-out on files that are probed.
    """
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError:
        return False
    try:
        return not _try_lock(fd, fcntl.LOCK_SH)
    finally:
        os.close(fd)


def is_writable(path: str) -> bool:
    """Return whether the path exists, and this process may write to it."""
    return os.access(path, os.W_OK, effective_ids=True)


def restrict_to_writers(path: str) -> None:
    """Remove all permissions from the group and from others, unless they have write permission.

    Anyone who can read a file can lock it. Symbolic links, missing files and other users' files are skipped.
    """
    with suppress(OSError):
        # O_PATH: closing any other descriptor would release this process's POSIX locks, such as SQLite's.
        fd = os.open(path, os.O_PATH | os.O_NOFOLLOW)
        try:
            mode = os.fstat(fd).st_mode
            readers = (0 if mode & stat.S_IWGRP else stat.S_IRWXG) | (
                0 if mode & stat.S_IWOTH else stat.S_IRWXO
            )
            if stat.S_ISREG(mode) and mode & readers:
                os.chmod(f"/proc/self/fd/{fd}", stat.S_IMODE(mode) & ~readers)
        finally:
            os.close(fd)


def share_like(fd: int, path: str) -> None:
    """Give a lock file the owner and the mode of the file at `path`, as far as permitted.

    Otherwise one start as root would lock the usual user out. SQLite does the same.
    """
    with suppress(OSError):
        own, model = os.fstat(fd), os.stat(path)
        if own.st_nlink == 1 and not own.st_size:  # so it cannot be a hard link to an important file
            os.fchmod(fd, model.st_mode & 0o666)
            if (own.st_uid, own.st_gid) != (model.st_uid, model.st_gid):
                os.fchown(fd, -1 if os.geteuid() else model.st_uid, model.st_gid)


def _open(path: str, flags: int, mode: int) -> int:
    # O_NONBLOCK: if the path is a named pipe, opening it must not block.
    flags |= os.O_NOFOLLOW | os.O_NONBLOCK
    try:
        # In directories like /tmp the kernel refuses O_CREAT on other users' files (fs.protected_regular).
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


def _try_lock(fd: int, operation: int) -> bool:
    try:
        fcntl.flock(fd, operation | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _is_same_file(fd: int, path: str) -> bool:
    try:
        return os.path.samestat(os.fstat(fd), os.stat(path, follow_symlinks=False))
    except FileNotFoundError:
        return False

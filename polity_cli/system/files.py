"""Writes files atomically and durably, so that they survive `kill -9` and power loss once a call returns.

Ledgers are written by SQLite instead; see `core/voter/database.py`.
"""

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress


def create(path: str, data: bytes) -> None:
    """Write a new file. Raises OSError; FileExistsError if the file exists."""
    with _new_file(path, 0o644) as fd:
        _write_and_sync(fd, data)
    _sync_directory_of(path)


def replace(path: str, data: bytes, mode: int) -> None:
    """Replace a file atomically: after a crash either the old or the new content is there. Raises OSError.

    The new file keeps the permissions of the old file. Without an old file it gets `mode`, less the umask.
    Two processes must not replace the same file at the same time.
    """
    temporary = f"{path}.new"
    with suppress(FileNotFoundError):
        os.unlink(temporary)  # left by a process that was killed
    with _new_file(temporary, mode) as fd:
        with suppress(FileNotFoundError):
            os.fchmod(fd, stat.S_IMODE(os.stat(path).st_mode))
        _write_and_sync(fd, data)
        os.rename(temporary, path)
    _sync_directory_of(path)


def sync(path: str) -> None:
    """Flush a file that another process has written to the disk. Raises OSError."""
    _sync(path)
    _sync_directory_of(path)


def make_private_folder(path: str) -> None:
    """Create a directory that only this user can access, unless it exists. Raises OSError."""
    _make_folder(os.path.abspath(path), 0o700)


def _make_folder(path: str, mode: int) -> None:
    # `os.makedirs` creates parents with the permissions that the umask allows, and anyone who can write to a
    # parent can replace the directory.
    if not os.path.exists(parent := os.path.dirname(path)):
        _make_folder(parent, 0o755)
    os.makedirs(path, mode, exist_ok=True)


@contextmanager
def _new_file(path: str, mode: int) -> Iterator[int]:
    """Create a file for a `with` block, and remove it if the block raises."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    try:
        yield fd
    except BaseException:
        with suppress(OSError):
            os.unlink(path)
        raise
    finally:
        os.close(fd)


def _write_and_sync(fd: int, data: bytes) -> None:
    while data:
        data = data[os.write(fd, data) :]
    os.fsync(fd)


def _sync_directory_of(path: str) -> None:
    try:
        _sync(os.path.dirname(path) or ".")
    except PermissionError:  # the directory may be writable but not readable
        os.sync()


def _sync(path: str) -> None:
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)

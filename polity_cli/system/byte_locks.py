"""Locks single bytes of a file, so that waiting processes can be ordered by offset.

Such a lock belongs to the open file, and the kernel releases it when the last descriptor is closed.
"""

import errno
import os
import struct
from contextlib import suppress

with suppress(ImportError):  # `polity_cli.testing` runs on any system
    import fcntl

_FLOCK = "hhqqi4x"
"""`struct flock` of fcntl(2): type, whence, start, length and process ID."""


def lock_byte(fd: int, position: int, *, unlocks: bool = False) -> bool:
    """Lock or unlock a byte. Return False if it is locked through another open file. Raises OSError."""
    kind = fcntl.F_UNLCK if unlocks else fcntl.F_WRLCK
    try:
        fcntl.fcntl(fd, fcntl.F_OFD_SETLK, struct.pack(_FLOCK, kind, os.SEEK_SET, position, 1, 0))
    except OSError as error:
        if error.errno not in (errno.EAGAIN, errno.EACCES):
            raise
        return False
    return True


def unlock_all(fd: int) -> None:
    """Release all locks of the open file, even if other descriptors share it. Raises OSError."""
    fcntl.fcntl(fd, fcntl.F_OFD_SETLK, struct.pack(_FLOCK, fcntl.F_UNLCK, os.SEEK_SET, 0, 0, 0))


def locked_byte(fd: int, start: int, end: int | None = None) -> int | None:
    """Return the offset of any byte in [start, end) that another open file has locked. Raises OSError."""
    query = struct.pack(_FLOCK, fcntl.F_WRLCK, os.SEEK_SET, start, 0 if end is None else end - start, 0)
    kind, _, position, _, _ = struct.unpack(_FLOCK, fcntl.fcntl(fd, fcntl.F_OFD_GETLK, query))
    return None if kind == fcntl.F_UNLCK else int(position)

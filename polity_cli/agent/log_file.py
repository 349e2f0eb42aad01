"""Keeps the output of a detached agent in a file of bounded size.

The file is the process's stdout and stderr, so it also gets crashes and the output of the user's commands.
"""

import os
from contextlib import suppress

from polity_cli.system.clock import sleep

MAX_BYTES = 1 << 20
"""A larger log replaces the previous one, whose name ends in `.1`. This is about 8,000 lines."""
_CHECK_S = 2.0
"""Even at the level `debug`, the agent logs far less than MAX_BYTES in this time."""
_STDOUT, _STDERR = 1, 2


def open_log(path: str) -> int:
    """Return a descriptor for appending to the log. Raises OSError."""
    # The state directory of root's agent may belong to Serf's user, who could put a link there.
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)


def refresh_log(path: str) -> None:
    """Rotate the log if it is too large, and direct this process's output to the current file.

    Errors are ignored, because voting matters more than logging.
    """
    with suppress(OSError):
        if os.lstat(path).st_size > MAX_BYTES:
            os.replace(path, f"{path}.1")
    with suppress(OSError):
        if not (os.path.exists(path) and os.path.samestat(os.stat(path), os.fstat(_STDERR))):
            log = open_log(path)
            os.dup2(log, _STDOUT)
            os.dup2(log, _STDERR)
            os.close(log)
    with suppress(OSError):
        if os.fstat(_STDERR).st_size > 2 * MAX_BYTES:  # the rotation keeps failing
            os.ftruncate(_STDERR, 0)


def keep_refreshing_log(path: str) -> None:
    """Call `refresh_log` until the process exits."""
    while True:
        sleep(_CHECK_S)
        refresh_log(path)

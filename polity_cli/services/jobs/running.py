"""Shows whether a job's command is running on this node, without asking Serf or the voters.

The runner listens on an abstract socket (unix(7)) while the command runs, and not while it only waits for its
turn. The kernel closes the socket even if the runner is killed, and tells a caller who is listening. A locked
file would be shared with the other nodes if it was in a shared home directory.
"""

import hashlib
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from polity_cli.core.consensus.names import composed

_CREDENTIALS = struct.Struct("=iII")
"""The kernel's `struct ucred`: the process, user and group ID."""


@contextmanager
def showing_run(role: str) -> Iterator[None]:
    """Make `runner_of` return this process for the duration of the block."""
    with ExitStack() as stack:
        with suppress(OSError):  # the job must run anyway
            listener = stack.enter_context(socket.socket(socket.AF_UNIX))
            listener.bind(_address(role, os.geteuid()))
            listener.listen(socket.SOMAXCONN)
        yield


def runner_of(role: str, uid: int) -> int | None:
    """Return the ID of this user's process that is running the job's command, or None."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        probe.connect(_address(role, uid))
        credentials = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        pid, listening_uid, _ = _CREDENTIALS.unpack(credentials)
        if listening_uid == uid:  # any user can bind the name
            return int(pid)
    return None


def _address(role: str, uid: int) -> str:
    # Hashed, because a role may be too long for the name of a socket.
    return f"\0polity-job {uid} {hashlib.sha256(os.fsencode(composed(role))).hexdigest()}"

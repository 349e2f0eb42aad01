"""Identifies the process at the other end of a unix socket."""

import socket
import struct

_CREDENTIALS = struct.Struct("iII")
"""The kernel's `struct ucred`: the process, user and group ID."""


def credentials_of(sock: socket.socket) -> tuple[int, int]:
    """Return the process ID and the user ID of a unix socket's peer."""
    pid, uid, _ = _CREDENTIALS.unpack(
        sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    )
    return pid, uid

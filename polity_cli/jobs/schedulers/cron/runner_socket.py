"""Shows whether the command of a job in a crontab is running on this node, and lets its user stop it.

Cron does not know, so the runner listens on an abstract socket (unix(7)) while the command runs. The kernel
closes the socket even if the runner is killed, and tells a caller who is listening. A locked file would be
shared with the other nodes if it was in a shared home directory.
"""

import hashlib
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

from polity_cli.core.consensus.names import composed
from polity_cli.system.peers import credentials_of
from polity_cli.system.threads import start_thread

_REQUEST_S = 1.0
"""A caller sends its request at once, unless it is suspended."""


@contextmanager
def showing_run(role: str, stop: Callable[[], object]) -> Iterator[None]:
    """Make `runner_of` return this process during the block. A thread calls `stop` on `request_stop`."""
    with ExitStack() as stack:
        with suppress(OSError):  # the job must run anyway
            listener = stack.enter_context(socket.socket(socket.AF_UNIX))
            listener.bind(_address(role))
            listener.listen()
            stack.callback(start_thread("show run", _serve, listener, stop).join)
            stack.callback(listener.shutdown, socket.SHUT_RDWR)
        yield


def _serve(listener: socket.socket, stop: Callable[[], object]) -> None:
    """Accept and close connections until the shutdown, because a full backlog would hide the run."""
    with suppress(OSError):
        while True:
            with listener.accept()[0] as connection, suppress(OSError):
                connection.settimeout(_REQUEST_S)
                if credentials_of(connection)[1] == os.geteuid() and connection.recv(1):
                    stop()


def request_stop(role: str) -> None:
    """Have the runner stop the command as at a time limit, with KILL after the kill grace."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.setblocking(False)
        connection.connect(_address(role))
        connection.send(b"s")


def runner_of(role: str) -> int | None:
    """Return the ID of the process that is running the command of this user's job in a crontab, or None."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        probe.connect(_address(role))
        pid, listening_uid = credentials_of(probe)
        if listening_uid == os.geteuid():  # any user can bind the name
            return pid
    return None


def _address(role: str) -> str:
    # Hashed, because a role may be too long for the name of a socket.
    return f"\0polity-job {os.geteuid()} {hashlib.sha256(os.fsencode(composed(role))).hexdigest()}"

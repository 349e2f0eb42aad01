"""Shows whether the command of a job in a crontab is running on this node.

Cron does not know, so the runner listens on an abstract socket (unix(7)) while the command runs. The kernel
closes the socket even if the runner is killed, and tells a caller who is listening. A locked file would be
shared with the other nodes if it was in a shared home directory.
"""

import hashlib
import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from polity_cli.core.consensus.names import composed
from polity_cli.system.peers import credentials_of
from polity_cli.system.threads import start_thread


@contextmanager
def showing_run(role: str) -> Iterator[None]:
    """Make `runner_of` return this process for the duration of the block."""
    with ExitStack() as stack:
        with suppress(OSError):  # the job must run anyway
            listener = stack.enter_context(socket.socket(socket.AF_UNIX))
            listener.bind(_address(role))
            listener.listen()
            stack.callback(start_thread("show run", _discard_probes, listener).join)
            stack.callback(listener.shutdown, socket.SHUT_RDWR)
        yield


def _discard_probes(listener: socket.socket) -> None:
    """Accept and close connections until the shutdown, because a full backlog would hide the run."""
    with suppress(OSError):
        while True:
            listener.accept()[0].close()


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

"""Serves and queries the sockets on which an agent describes itself: `presence.py` and `agent_lock.py`.

Both are abstract sockets (unix(7)). All users share their names, and the kernel gives a name to one process
at a time, and releases it at the exit. The owner sends each caller one reply, and reads nothing.
"""

import socket
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from polity_cli.serf.listener import account_name
from polity_cli.system.clock import sleep
from polity_cli.system.peers import credentials_of
from polity_cli.system.sudo import sudo_for
from polity_cli.system.threads import start_thread

REPLY_S = 1.0
"""An agent replies within milliseconds, unless it is starting or frozen."""
_MAX_REPLY_BYTES = 32768


class RunningAgent(NamedTuple):
    """What is known about an agent. The kernel supplies `pid` and `uid`, and the agent's reply the rest.

    `pid` is None in another container. Only a detached agent has a `log`, which is in its state directory.
    Only the lock reports `state_dir` and `lacks_openssl`, and only the presence socket `installation`.
    """

    pid: int | None = None
    uid: int | None = None
    has_replied: bool = False
    is_stopping: bool = False
    log: str | None = None
    state_dir: str | None = None
    lacks_openssl: bool = False
    installation: str | None = None

    @property
    def process(self) -> str:
        """The process and its user, for a message."""
        process = f"process {self.pid}" if self.pid else "an unknown process"
        return process if self.uid is None else f"{process} (user {account_name(self.uid) or self.uid})"

    @property
    def kill_hint(self) -> str:
        """The advice for an agent that hangs. Killing it is safe, because it saves each vote first."""
        if self.pid is None:
            # Inside another container, `ss` lists the sockets without their process.
            return (
                "if this lasts, run `ss -xlp | grep polity-` as root on the host or in the agent's container "
                "to find the process, and then `kill -KILL PID`"
            )
        return f"if this lasts, run `{sudo_for(self.uid)}kill -KILL {self.pid}`"


def serve_replies(thread_name: str, listener: socket.socket, reply: Callable[[], bytes]) -> None:
    """Answer `ask_owner` in a new thread, until the listener is closed."""

    def serve() -> None:
        while listener.fileno() != -1:
            try:
                caller, _ = listener.accept()
            except OSError:  # the listener is closing, or too many files are open
                sleep(REPLY_S)
                continue
            with caller, suppress(OSError):
                caller.sendall(reply())

    start_thread(thread_name, serve)


def ask_owner(name: str, decode: Callable[[bytes], object]) -> RunningAgent | None:
    """Return the process that listens on a socket, if there is one. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(REPLY_S)
        try:
            connection.connect(name)
        except ConnectionRefusedError:
            return None
        except BlockingIOError:  # earlier callers have filled the queue of a frozen agent
            return RunningAgent()

        agent = peer_of(connection)
        try:
            data = connection.recv(_MAX_REPLY_BYTES)
        except ConnectionResetError:
            data = b""
        except TimeoutError:
            return agent
    if not data:  # the process has just exited
        return None

    with suppress(ValueError):
        if isinstance(reply := decode(data), dict):
            return agent._replace(
                has_replied=True,
                is_stopping=reply.get("is_stopping") is True,
                log=_path(reply.get("log")),
                state_dir=_path(reply.get("state_dir")),
                lacks_openssl=reply.get("lacks_openssl") is True,
                installation=_path(reply.get("installation")),
            )
    return agent


def peer_of(connection: socket.socket) -> RunningAgent:
    """Return the process that the kernel names as the other end of a connection."""
    pid, uid = credentials_of(connection)
    return RunningAgent(pid or None, uid)


def _path(value: object) -> str | None:
    return value if isinstance(value, str) and "\0" not in value else None

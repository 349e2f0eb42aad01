"""Shows that a `polity agent` exists, even while Serf is down, the disk is full or the agent is frozen.

The *presence socket* is an abstract socket (unix(7)) named after the namespace and Serf's RPC address. The
kernel gives a name to one process at a time, and releases it at the exit. `polity agent --detach` binds it
before it starts an agent, which inherits it, so simultaneous commands start only one.

One Serf agent can have several addresses, so only `agent_lock.py` decides which agent may serve a node.
"""

import errno
import hashlib
import json
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from polity_cli.config.agent_target import target_at
from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.system.clock import sleep
from polity_cli.system.threads import start_thread
from polity_cli.transport.access import credentials_of

_REPLY_S = 1.0
"""An agent replies within milliseconds, unless it is starting or frozen."""
_MAX_REPLY_BYTES = 32768


class RunningAgent(NamedTuple):
    """What is known about an agent's process. `log` is the log file of a detached agent."""

    pid: int | None = None
    uid: int | None = None
    has_replied: bool = False
    is_stopping: bool = False
    log: str | None = None


def log_path(settings: Settings) -> str:
    """Return a detached agent's log. It has the host's name, because only Serf knows the node's."""
    return os.path.abspath(file_of(settings.state_dir, settings.namespace, socket.gethostname(), "log"))


def bind_presence(settings: Settings) -> socket.socket | None:
    """Return the presence socket, or None if another process has it. Raises OSError, BadInput."""
    try:
        return socket.create_server(_socket_name(settings), family=socket.AF_UNIX)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        return None


def serve_presence(listener: socket.socket, log: str | None, is_stopping: Callable[[], bool]) -> None:
    """Answer `ask_presence` until this process exits."""

    def reply() -> None:
        while True:
            try:
                caller, _ = listener.accept()
            except OSError:  # too many files are open
                sleep(_REPLY_S)
                continue
            with caller, suppress(OSError):
                caller.sendall(json.dumps({"log": log, "is_stopping": is_stopping()}).encode())

    start_thread("presence", reply)


def ask_presence(settings: Settings) -> RunningAgent | None:
    """Return the process that listens on the presence socket, if there is one. Raises OSError, BadInput."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(_REPLY_S)
        try:
            connection.connect(_socket_name(settings))
        except ConnectionRefusedError:
            return None
        except BlockingIOError:  # earlier callers have filled the queue of a frozen agent
            return RunningAgent()

        pid, uid = credentials_of(connection)
        agent = RunningAgent(pid or None, uid)  # the PID is 0 in another container
        try:
            reply = json.loads(connection.recv(_MAX_REPLY_BYTES))
        except ConnectionResetError:  # the process has just exited
            return None
        except (TimeoutError, ValueError):
            return agent
    match reply:
        case {"log": str() | None as log, "is_stopping": bool(is_stopping)}:
            return agent._replace(has_replied=True, is_stopping=is_stopping, log=log)
    return agent


def _socket_name(settings: Settings) -> str:
    key = repr(tuple(target_at(settings.namespace, settings.rpc_addr)))
    return f"\0polity-presence {hashlib.sha256(key.encode()).hexdigest()}"

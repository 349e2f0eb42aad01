"""Shows that a `polity agent` exists, even while Serf is down, the disk is full or the agent is frozen.

The *presence socket* is named after the namespace and Serf's RPC address. `polity agent --detach` binds it
before it starts an agent, which inherits it, so simultaneous commands start only one.

One Serf agent can have several addresses, so only `agent_lock.py` decides which agent may serve a node.
"""

import errno
import hashlib
import json
import os
import socket
import sys
from collections.abc import Callable
from contextlib import suppress

from polity_cli import version
from polity_cli.core.config.agent_target import target_at
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.agent_socket import RunningAgent, ask_owner, serve_replies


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
    facts = {"log": log, "installation": installation_id()}
    serve_replies("presence", listener, lambda: json.dumps({**facts, "is_stopping": is_stopping()}).encode())


def installation_id() -> str:
    """Return a text that changes whenever polity or its Python is replaced or moved.

    A process loads some modules late, so it needs the files with which it has started. The times tell builds
    of one version apart. They are not enough, because uv keeps them when it installs the same files again.
    """
    with suppress(OSError):  # an upgrade is replacing a file
        paths = map(os.path.realpath, (version.__file__, sys.executable))
        return " ".join([version.__version__, *(f"{path} {os.stat(path).st_mtime_ns}" for path in paths)])
    return ""


def ask_presence(settings: Settings) -> RunningAgent | None:
    """Return the process that listens on the presence socket, if there is one. Raises OSError, BadInput."""
    return ask_owner(_socket_name(settings), json.loads)


def _socket_name(settings: Settings) -> str:
    key = repr(tuple(target_at(settings.namespace, settings.rpc_addr)))
    return f"\0polity-presence {hashlib.sha256(key.encode()).hexdigest()}"

"""Allows only one `polity agent` for each Serf node and namespace.

Two agents would overwrite each other's tags, and answer for one node from two ledgers. The lock is the
name of a socket (`agent_socket.py`).

Any user can bind such a name. If Serf has an RPC token, another user's process therefore counts as an agent
only once it proves that it knows the token in the node's tag (`access.py`).
"""

import errno
import hashlib
import os
import shlex
import socket
from contextlib import suppress
from functools import partial
from pathlib import Path

from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.access import MESSAGES, AgentAddress, token_of
from polity_cli.core.transport.agent_socket import REPLY_S, RunningAgent, ask_owner, peer_of, serve_replies
from polity_cli.core.transport.questions import decode, encode
from polity_cli.core.transport.served_serf import check_same_serf, own_member
from polity_cli.errors import SerfUnreachable, Unfit
from polity_cli.serf.client import SerfClient
from polity_cli.serf.listener import account_name
from polity_cli.serf.types import Member
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.system.programs import which
from polity_cli.system.stop import Stop

_WAIT_S = 15.0
"""How long to wait for the lock.

It is enough for an agent that does not reply to stop, and for a new agent to publish its token.
"""
_RETRY_S = 0.05
"""The delay between attempts to take the lock.

It is short, because the node has no voter between the exit of one agent and the start of the next.
"""


class AgentLock:
    """The lock that a node's agent holds. Once `stop` is set, a new agent waits for it instead of failing."""

    def __init__(self, stop: Stop, log: str | None = None) -> None:
        self._stop = stop
        self._log = log
        self._listener: socket.socket | None = None
        self._acquired_name = ""
        self._lacks_openssl = which("openssl") is None

    def acquire(self, serf: SerfClient, settings: Settings, node: str) -> None:
        """Become the agent of `node`, unless this process already is.

        Raises Unfit if another agent is running, and SerfError if Serf fails or `stop` is set while waiting.
        """
        name = lock_name(settings.namespace, own_member(serf, node))
        if name == self._acquired_name:
            return
        self.release()
        deadline = Deadline(_WAIT_S)
        is_logged = False
        while not self._try_acquire(name, serf, settings, node, deadline):
            if not is_logged:
                logger.info("waiting, because another `polity agent` of %s may be starting or stopping", node)
                is_logged = True
            if self._stop.wait(_RETRY_S):
                raise SerfUnreachable("stopped while waiting for another `polity agent`")
        self._acquired_name = name

    def release(self) -> None:
        """Let another agent start."""
        listener, self._listener = self._listener, None
        self._acquired_name = ""
        if listener is not None:
            listener.shutdown(socket.SHUT_RDWR)  # wakes the thread in `accept`
            listener.close()

    def _try_acquire(
        self, name: str, serf: SerfClient, settings: Settings, node: str, deadline: Deadline
    ) -> bool:
        """Return whether this agent may start, or False if it is too early to tell. Raises Unfit."""
        check_same_serf(serf, settings, node)
        is_free = self._bind(name, settings.state_dir)
        owner = None if is_free else _ask_owner(name)
        other = _serving_agent(serf, settings, node)
        if owner is not None and owner.uid is not None:
            is_proven = other is not None and other.uid == owner.uid
            if is_proven or not settings.rpc_auth or owner.uid in (0, os.geteuid()):
                other = owner

        if other is not None:
            if other.is_stopping or (not other.has_replied and deadline.left_s()):
                return False
            raise _already_running_error(other, settings, node)
        if not is_free:
            if deadline.left_s():
                return False
            logger.warning(
                "starting although an unknown process holds the lock for this node's agent; "
                "run `ss -xap | grep polity-node` to identify it"
            )
        return True

    def _bind(self, name: str, state_dir: str) -> bool:
        """Take the lock. Returns False if another process has it."""
        if self._listener is None:
            try:
                self._listener = socket.create_server(name, family=socket.AF_UNIX)
            except OSError as error:
                return error.errno != errno.EADDRINUSE  # a sandbox that forbids the socket must not block
            serve_replies("agent lock", self._listener, partial(self._reply, os.path.abspath(state_dir)))
        return True

    def _reply(self, state_dir: str) -> bytes:
        reply = {
            "state_dir": state_dir,
            "log": self._log,
            "is_stopping": self._stop.is_set(),
            "lacks_openssl": self._lacks_openssl,
        }
        return encode(reply)


def why_not_serving(serf: SerfClient, namespace: str, node: str) -> Unfit | None:
    """Explain why a command cannot connect to this node's agent, or return None if no agent is running.

    The lock is the only way to ask such an agent, whose PATH may differ from the caller's. Raises SerfError.
    """
    agent = lock_holder(serf, namespace, node)
    if agent is None:
        return None
    if agent.lacks_openssl:
        return Unfit(
            "`polity agent` did not find the program `openssl`",
            hint="install the package openssl on each node, and restart `polity agent`",
        )
    return Unfit(
        "`polity agent` is running, but does not accept connections",
        hint="see the agent's log, and check that the [direct] table does not disable them",
    )


def lock_holder(serf: SerfClient, namespace: str, node: str) -> RunningAgent | None:
    """Return the process that holds the node's lock, if there is one. Raises SerfError."""
    return _ask_owner(lock_name(namespace, own_member(serf, node)))


def lock_name(namespace: str, member: Member) -> str:
    """Return the socket's name. The address tells apart nodes of the same name in different Serf clusters."""
    key = repr((namespace, member.name, member.addr, member.port))
    return f"\0polity-node {hashlib.sha256(key.encode()).hexdigest()}"


def _ask_owner(name: str) -> RunningAgent | None:
    """Return the process that holds the lock, or None if it does not accept connections."""
    with suppress(OSError):
        return ask_owner(name, decode)
    return None


def _serving_agent(serf: SerfClient, settings: Settings, node: str) -> RunningAgent | None:
    """Return the agent that listens in this state directory, or that knows the token in the node's tag."""
    path = file_of(settings.state_dir, settings.namespace, node, "socket")
    with suppress(OSError):
        connection, _ = AgentAddress(path).connect()
        with connection:
            return peer_of(connection)._replace(state_dir=settings.state_dir)
    token = token_of([own_member(serf, node)], settings.namespace, node)
    with suppress(OSError):
        connection, handshake = AgentAddress(path, serf.addr, lambda: token).connect_shared(MESSAGES)
        with connection:
            connection.settimeout(REPLY_S)
            handshake.finish(connection)
            return peer_of(connection)
    return None


def _already_running_error(other: RunningAgent, settings: Settings, node: str) -> Unfit:
    process = f"process {other.pid}" if other.pid else "in another container"
    assert other.uid is not None
    user = account_name(other.uid) or other.uid
    return Unfit(
        f"another `polity agent` is already running for {node} ({process}, user {user})",
        hint=f"a node can have only one agent. {_how_to_replace(other, settings, node)}",
    )


def _how_to_replace(other: RunningAgent, settings: Settings, node: str) -> str:
    """Explain how to switch to this agent and keep the ledger, which holds the node's votes."""
    new_dir = os.path.abspath(settings.state_dir)
    if other.state_dir and os.path.realpath(other.state_dir) == os.path.realpath(new_dir):
        return (
            "To replace the running one, disable any cron line for it, and stop it first. Both use the same "
            "state directory, so no vote is lost"
        )

    new_prefix = file_of(new_dir, settings.namespace, node, "")
    ledger = f"{new_prefix}ledger"
    steps = "To switch to this one without losing the node's vote, stop both and keep them from restarting"
    if other.state_dir and other.pid and not os.path.exists(ledger):
        old_files = shlex.quote(file_of(other.state_dir, settings.namespace, node, "")) + "*"
        folder = shlex.quote(new_dir)
        commands = [f"test ! -e {shlex.quote(ledger)}"]
        # `install` would create the parents for root, even in this user's home directory.
        missing = [str(path) for path in (Path(new_dir), *Path(new_dir).parents) if not os.path.isdir(path)]
        if missing:
            commands.append(f"install -d -m 700 -o {os.geteuid()} {shlex.join(reversed(missing))}")
        commands.append(f"mv -- {old_files} {folder}")
        as_root = ""
        if other.uid != os.geteuid():
            commands.append(f"chown -hR {os.geteuid()}:{os.getegid()} {shlex.quote(new_prefix)}*")
            as_root = " as root"
        return f"{steps}. Then run `{' && '.join(commands)}`{as_root}, and start this one again"

    old_dir = other.state_dir or "its state directory (~/.local/state/polity, or /var/lib/polity for root)"
    steps += (
        f". Then move the other agent's files {os.path.basename(new_prefix)}* from {old_dir} to {new_dir}, "
        "make this user their owner, and start this one again"
    )
    if os.path.exists(ledger):
        steps += (
            f". {new_dir} already has such files, so check `polity voters` first. If the vote of {node} "
            "counts, set those files aside; if it does not, keep them and move nothing"
        )
    return steps

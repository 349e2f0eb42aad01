"""Connects a process to the local `polity agent`. Anyone who can use the local Serf agent may connect.

Root and the agent's user connect to the socket in the state directory. Other processes read the token from
the agent's Serf tag, and connect to its *shared socket*, an abstract socket (unix(7)) in its network
namespace. The socket's name and the proofs that both sides present are keyed hashes of the token.

- The agent binds the name before it publishes the token, so nobody else can bind it first.
- The process sends its proof, and the agent replies to a correct proof with its own. The process sends
  nothing else until then.
- No challenge is needed. Another user can bind the name only after the agent has discarded the token, and
  tokens are never reused, so a proof that an impostor collects is worthless.

The process's proof also selects the purpose of the connection: MESSAGES to the voters, or one CALL
(`lending.py`).
"""

import hmac
import socket
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from typing import NamedTuple

from polity_cli.core.transport.endpoint import Endpoint, socket_address, tag_name
from polity_cli.errors import SerfError
from polity_cli.serf.types import Member
from polity_cli.system.clock import monotonic
from polity_cli.system.peers import credentials_of

MESSAGES, CALL, AGENT = "messages", "call", "agent"
PROOF_BYTES = 32
_READ_TAG_EVERY_S = 0.5
_OUTSIDE_CONTAINER = 0, 65534
"""The credentials that a rootless container sees of every process outside it."""


class _AgentAccess(NamedTuple):
    token: str
    credentials: tuple[int, int]


_authenticated: dict[tuple[str, str], _AgentAccess] = {}
"""The agents that this process has authenticated. The cache keeps them reachable while Serf is down."""
_reached: set[tuple[str, str]] = set()
"""The agents to whose private sockets this process has connected."""


def proof(token: str, purpose: str) -> bytes:
    return hmac.digest(token.encode(), f"polity {purpose}".encode(), "sha256")


def shared_name(token: str) -> str:
    return f"\0polity-agent {proof(token, 'name').hex()}"


def token_of(members: Iterable[Member], namespace: str, node: str) -> str:
    """Return the token that the agent of `node` has published, or ""."""
    tag = next((member.tags.get(tag_name(namespace), "") for member in members if member.name == node), "")
    endpoint = Endpoint.of(tag)
    return "" if endpoint is None else endpoint.token


class Handshake:
    """Verifies the agent's proof on a new connection. `is_trusted` means that it was verified before."""

    def __init__(self, key: tuple[str, str], agent: _AgentAccess) -> None:
        self.is_trusted = _authenticated.get(key) == agent and agent.credentials != _OUTSIDE_CONTAINER
        self.started_s = monotonic()
        self._key = key
        self._agent = agent

    def finish(self, sock: socket.socket) -> None:
        """Check the proof.

        Raises BlockingIOError if it has not arrived, or another OSError if it is wrong.
        """
        if not hmac.compare_digest(sock.recv(PROOF_BYTES), proof(self._agent.token, AGENT)):
            raise ConnectionRefusedError(0, "the program at the agent's socket does not know its token")
        _authenticated[self._key] = self._agent


class AgentAddress:
    """The address of this node's `polity agent`.

    `path` is its socket in this process's state directory, if it has one. `read_token` queries the Serf agent
    at `rpc_addr`, and may raise SerfError.
    """

    def __init__(self, path: str, rpc_addr: str = "", read_token: Callable[[], str] = lambda: "") -> None:
        self.path = path
        self._key = path, rpc_addr
        self._read_token = read_token
        self._token = ""
        self._read_at_s = float("-inf")

    @property
    def is_known(self) -> bool:
        """Whether a call of `connect_shared` has found that the node has an agent, running or not."""
        return bool(self._token) or self._key in _authenticated

    @property
    def was_reached(self) -> bool:
        """Whether this process has ever been connected to an agent at this address."""
        return self._key in _reached or self._key in _authenticated

    def connect(self) -> tuple[socket.socket, Handshake | None]:
        """Return a non-blocking connection for messages. Raises OSError."""
        try:
            with socket_address(self.path) as address:
                sock = _connect(address)
            _reached.add(self._key)
            return sock, None
        except FileNotFoundError, NotADirectoryError, PermissionError:
            with suppress(OSError):
                return self.connect_shared(MESSAGES)
            raise

    def connect_shared(self, purpose: str) -> tuple[socket.socket, Handshake]:
        """Connect to the shared socket, and send this process's proof. Raises OSError."""
        if known := _authenticated.get(self._key):
            with suppress(OSError):
                sock, handshake = self._send_proof(known.token, purpose)
                if handshake.is_trusted:
                    return sock, handshake
                sock.close()  # the agent may have stopped, and another process have taken the name
        if monotonic() >= self._read_at_s + _READ_TAG_EVERY_S:
            with suppress(SerfError):
                self._token = self._read_token()
            self._read_at_s = monotonic()
        if not (token := self._token or (known and known.token)):
            raise FileNotFoundError("no agent has published a token")
        return self._send_proof(token, purpose)

    def _send_proof(self, token: str, purpose: str) -> tuple[socket.socket, Handshake]:
        with ExitStack() as on_error:
            sock = on_error.enter_context(_connect(shared_name(token)))
            sock.sendall(proof(token, purpose))
            handshake = Handshake(self._key, _AgentAccess(token, credentials_of(sock)))
            on_error.pop_all()
        return sock, handshake


def _connect(address: str) -> socket.socket:
    with ExitStack() as on_error:
        sock = on_error.enter_context(socket.socket(socket.AF_UNIX))
        # A blocking `connect` would wait forever for an agent that hangs and accepts no connections.
        sock.setblocking(False)
        sock.connect(address)
        on_error.pop_all()
    return sock

"""Connects a process to the local `polity agent`, which forwards its requests and returns the replies."""

import select
import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from math import inf

import msgpack

from polity_cli.core.transport.access import AgentAddress, Handshake
from polity_cli.core.wire.fields import pack
from polity_cli.core.wire.frames import MAX_BYTES, frame, take_frame
from polity_cli.system.clock import monotonic
from polity_cli.system.greenlets import native_poll

NOTICE = 0
"""The request number reserved for the agent's notices."""
ABSENT = pack([NOTICE])
"""Marks a notice about a node whose agent is not running."""
HEARTBEAT_S = 0.06
"""How often the agent sends a heartbeat to a waiting process."""
QUERY_AFTER_S = 0.25
"""A holder waits this long for a silent agent, which may hang."""
LONGEST_QUEUE_S = 4.0
"""A busy voter drops a read that has waited this long: a second before its sender would consider it hung."""
_SEND_TIMEOUT_S = 1.0
"""The agent is considered hung if it does not read a full socket for this long."""
_PROOF_TIMEOUT_S = 2.0
"""The handshake timeout. The agent normally needs milliseconds, but the machine may be busy."""


def is_served(agent: AgentAddress | str) -> bool:
    """Return whether an agent is listening, and this user may connect to it."""
    try:
        AgentLink(agent).close()
    except OSError:
        return False
    return True


class AgentLink:
    """A connection to this node's agent, given by its address or by the path of its socket.

    Raises OSError if there is no agent, or this user may not use it. With `is_optional` it is closed instead.
    """

    def __init__(self, agent: AgentAddress | str, *, is_optional: bool = False) -> None:
        self._address = AgentAddress(agent) if isinstance(agent, str) else agent
        self._number = 0
        self._handshake: Handshake | None = None
        self.is_open = False
        self.awaited_until_s = -inf
        """The handshake does not time out before this time."""
        try:
            self._connect()
        except OSError:
            if not is_optional:
                raise

    def _connect(self) -> None:
        self._received = bytearray()
        self._unsent = bytearray()
        """The requests that wait for the agent's proof."""
        self._socket, self._handshake = self._address.connect()
        self.is_open = True

    def _finish_handshake(self) -> None:
        """Verify the agent's proof, if a handshake is pending and the proof has arrived."""
        if self._handshake is None or not self.is_open:
            return
        try:
            self._handshake.finish(self._socket)
        except BlockingIOError:
            # A silent impostor must not prevent this process from connecting to the next real agent.
            due_s = max(self._handshake.started_s + _PROOF_TIMEOUT_S, self.awaited_until_s)
            if not self._handshake.is_trusted and monotonic() > due_s:
                self.close()
        except OSError:
            self.close()
        else:
            self._handshake = None
            self._send(bytes(self._unsent))
            self._unsent.clear()

    def await_proof(self) -> None:
        """Wait briefly for the agent's proof, so that the next message can be sent immediately."""
        if self.is_open and self._handshake is not None and not self._handshake.is_trusted:
            self.wait(QUERY_AFTER_S)

    def wait(self, timeout_s: float) -> None:
        """Sleep until bytes arrive, the connection ends, or the time is over. Call `next` first."""
        if self.is_open:
            readable = select.poll()
            readable.register(self._socket, select.POLLIN)
            readable.poll(1000 * timeout_s)

    def reconnect(self) -> None:
        """Open a closed connection again, if an agent listens now."""
        with suppress(OSError):
            self._connect()

    def close_if_broken(self) -> None:
        """Close the connection if the agent has exited, or is hung and has let the buffer fill up.

        The kernel withholds POLLOUT from a socket that is a quarter full, long before a send has to wait.
        """
        if self.is_open:
            state = native_poll()
            state.register(self._socket, select.POLLOUT | select.POLLRDHUP)
            if state.poll(0) != [(self.fileno(), select.POLLOUT)]:
                self.close()

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            self._socket.close()

    def hang_up(self) -> None:
        """Close the connection, and interrupt any other thread's `wait`, which would keep it open."""
        if self.is_open:
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)
        self.close()

    def ask(self, data: bytes, nodes: list[str] | None) -> int:
        """Send a message to the voters on `nodes`, or to all voters if the list is empty.

        If `nodes` is None, the message is an announcement and gets no answers. Returns the request's number,
        which its answers carry.
        """
        self._number = self._number % (2**32 - 1) + 1
        if self.is_open:
            self._send(frame(self._number, pack([nodes, data])))
        return self._number

    def _send(self, message: bytes) -> None:
        self._finish_handshake()
        if self._handshake is not None and not self._handshake.is_trusted:
            self._unsent += message
            return
        try:
            with suppress(BlockingIOError):
                message = message[self._socket.send(message) :]
            if message:  # rare, and changing the socket's mode takes two more system calls
                self._socket.settimeout(_SEND_TIMEOUT_S)
                self._socket.sendall(message)
                self._socket.setblocking(False)
        except OSError:
            self.close()

    def next(self) -> tuple[int, str, bytes | None] | None:
        """Return the number, node and bytes of the next answer, or None if none has arrived.

        The bytes are None if the agent cannot reach the node. A NOTICE names a node whose answer is overdue,
        or no node if it is a heartbeat. The bytes of a heartbeat list requests that get no more answers.
        """
        self._finish_handshake()
        while self.is_open and self._handshake is None:
            # The limit is above MAX_BYTES, because the agent adds the node's name to each answer.
            if (message := take_frame(self._received, 2 * MAX_BYTES)) is not None:
                node, answer = msgpack.unpackb(message[1])
                return message[0], node, answer
            try:
                data = self._socket.recv(1 << 16)
            except BlockingIOError:
                return None
            except OSError:
                data = b""
            if not data:
                self.close()
            self._received += data
        return None


def ask_and_listen(
    link: AgentLink, message: bytes, nodes: Collection[str], left_s: Callable[[], float]
) -> Iterator[tuple[int, str, bytes | None]]:
    """Send a request to `nodes`, and yield its replies and the agent's notices (see `AgentLink.next`).

    Ends when the link closes, or when `left_s`, which is called before each read, leaves no time to wait.
    """
    if not nodes or not link.is_open:  # without names, the agent would ask all voters
        return
    number = link.ask(message, sorted(nodes))
    while link.is_open and (timeout_s := left_s()) > 0:
        reply = link.next()
        if reply is None:
            link.wait(timeout_s)
        elif reply[0] in (number, NOTICE):
            yield reply


def unread_replies(link: AgentLink) -> Iterator[tuple[int, str, bytes | None]]:
    """Yield the replies and notices that have already arrived, for callers that do their own waiting."""
    return iter(link.next, None)

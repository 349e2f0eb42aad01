"""Reaches the voters through this node's agent, and with Serf queries where that is not enough.

A message first goes to the agent, which forwards it over its direct connections (see `exchange.py`). A Serf
query with the same message follows if a voter has not answered after 20 ms, or after 2 s if the message is
about many roles. The query follows at once if the agent cannot reach a majority, or cannot reach any of the
voters that have yet to answer. A voter may safely handle a message twice, so either answer may arrive first.
"""

import select
import socket
from collections.abc import Callable, Collection
from contextlib import closing, suppress
from time import monotonic

import msgpack

from polity_cli.consensus.messages import (
    AcceptMany,
    Announce,
    AskEnd,
    ListBallots,
    ListRegisters,
    PrepareMany,
    Query,
)
from polity_cli.serf.client import SerfClient
from polity_cli.transport.endpoint import socket_address
from polity_cli.transport.port import Node, Received
from polity_cli.transport.serf_fallback import SerfFallback
from polity_cli.transport.serf_queries import SerfNetwork
from polity_cli.wire import codec
from polity_cli.wire.fields import pack
from polity_cli.wire.frames import MAX_BYTES, REPLY_BYTES, frame, take_frame

QUERY_AFTER_S = 0.02
_MANY_QUERY_AFTER_S = 2.0
"""The delay for messages about many roles, which take longer to answer. An answer by Serf has room for only a
few roles, so one Serf query would lead to hundreds more."""
_MANY = (ListBallots, ListRegisters, PrepareMany, AcceptMany)
_SEND_TIMEOUT_S = 1.0
_MEMBERS_CACHE_S = 1.0


def connect(
    serf: SerfClient, namespace: str, path: str, voters: Collection[str] = ()
) -> "DirectNetwork | SerfNetwork":
    """Return a transport that uses Serf, and also this node's agent if that listens at `path`.

    If the nodes of the `voters` are given, the agent alone is enough: Serf may fail.
    """
    try:
        link = AgentLink(path)
    except OSError:
        return SerfNetwork(serf, namespace)
    if voters:
        return DirectNetwork(link, SerfFallback(serf, namespace, voters, lambda: link.is_open))
    return DirectNetwork(link, SerfNetwork(serf, namespace))


def is_served(path: str) -> bool:
    """Whether an agent listens at `path`, and this user may use it."""
    try:
        AgentLink(path).close()
    except OSError:
        return False
    return True


class AgentLink:
    """A connection to this node's agent. Raises OSError if there is no agent, or this user may not use it."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._socket = socket.socket(socket.AF_UNIX)
        # A blocking `connect` would wait forever for an agent that hangs and accepts no connections.
        self._socket.setblocking(False)
        try:
            with socket_address(path) as address:
                self._socket.connect(address)
        except OSError:
            self._socket.close()
            raise
        self._received = bytearray()
        self._number = 0
        self.is_open = True

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        self.is_open = False
        self._socket.close()

    def ask(self, data: bytes, nodes: list[str] | None) -> int:
        """Send a message to the voters on `nodes`, or to all voters if the list is empty.

        If `nodes` is None, the message is an announcement and gets no answers. Returns the request's number,
        which its answers carry.
        """
        self._number = (self._number + 1) % 2**32
        message = frame(self._number, pack([nodes, data]))
        if nodes is None:
            # Use a separate connection. If this process closes the main connection while answers are still
            # arriving, the agent stops reading from it and would miss the announcement.
            with suppress(OSError), closing(AgentLink(self._path)) as other:
                other._send(message)
        else:
            self._send(message)
        return self._number

    def _send(self, message: bytes) -> None:
        try:
            self._socket.settimeout(_SEND_TIMEOUT_S)
            self._socket.sendall(message)
            self._socket.setblocking(False)
        except OSError:
            self.close()

    def next(self) -> tuple[int, str, bytes | None] | None:
        """Return the number, node and bytes of the next answer, or None if none has arrived.

        The bytes are None if the agent cannot reach the node.
        """
        while self.is_open:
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


class _Request:
    """A message that was sent to the agent. `asked` are the nodes that are alive and should answer."""

    def __init__(self, message: Query, again: bool, asked: set[str], now_s: float) -> None:
        self.message = message
        self.again = again
        self.asked = asked
        self.silent = set(asked)
        self.unreachable: set[str] = set()
        self.sent_at_s = now_s
        if isinstance(message, _MANY):
            self.query_at_s = now_s + _MANY_QUERY_AFTER_S
        else:
            self.query_at_s = now_s if again else now_s + QUERY_AFTER_S
        self.is_queried = False

    def record(self, node: str, has_answered: bool) -> None:
        """Record that a node has answered, or else that no direct answer can be expected from it."""
        if has_answered:
            self.silent.discard(node)
        else:
            self.unreachable.add(node)
        if self.silent <= self.unreachable or 2 * len(self.unreachable & self.asked) >= len(self.asked):
            self.query_at_s = 0.0


class DirectNetwork:
    """Implements `Network` with this node's agent and with Serf queries. Not thread-safe."""

    def __init__(
        self, link: AgentLink, by_serf: SerfNetwork, *, clock: Callable[[], float] = monotonic
    ) -> None:
        self._link = link
        self._by_serf = by_serf
        self._clock = clock
        self._requests: dict[int, _Request] = {}
        self._latency_s: dict[str, float] = {}
        """The latency of each node's latest direct answer. A node is removed when it fails to answer."""
        self._members_until_s = 0.0
        self._reached: set[str] = set()
        """The nodes that have answered directly, and can still be reached."""
        self.undecodable = 0

    def close(self) -> None:
        self._link.close()
        self._by_serf.close()

    @property
    def has_agent(self) -> bool:
        """Whether the connection to the agent was open when it was last used."""
        return self._link.is_open

    @property
    def serial_entries(self) -> Callable[[], list[bytes]]:
        return self._by_serf.serial_entries

    @serial_entries.setter
    def serial_entries(self, serial_entries: Callable[[], list[bytes]]) -> None:
        self._by_serf.serial_entries = serial_entries

    def ask(self, message: Query, *, again: bool) -> None:
        if not self._link.is_open:
            self._ask_by_serf(message, again)
            return
        nodes = [message.node] if isinstance(message, AskEnd) else []
        number = self._link.ask(codec.encode_with_serials(message, self.serial_entries(), REPLY_BYTES), nodes)
        if not self.last_members:
            self.members()
        self._requests[number] = _Request(message, again, set(nodes) or self._voters(), self._clock())

    def forget(self) -> None:
        for request in self._requests.values():
            for node in request.silent:
                self._latency_s.pop(node, None)
        self._requests.clear()
        self._by_serf.forget()

    def _ask_by_serf(self, message: Query, again: bool) -> None:
        with suppress(codec.TooLong):  # the message counts as lost, which operations tolerate
            self._by_serf.ask(message, again=again)

    def listen(self, timeout_s: float) -> Received | None:
        deadline_s = self._clock() + timeout_s
        while True:
            received = self._next_direct()
            if received is None and self._by_serf.is_asked:
                received = self._by_serf.listen(0)
            self.undecodable += self._by_serf.undecodable
            self._by_serf.undecodable = 0
            if received is not None:
                return received  # before any query is sent: this answer may make it unnecessary
            now_s = self._clock()
            for request in self._requests.values():
                if now_s >= request.query_at_s and not request.is_queried:
                    request.is_queried = True
                    self._ask_by_serf(request.message, request.again)
            if now_s >= deadline_s:
                return None
            due_s = (request.query_at_s for request in self._requests.values() if not request.is_queried)
            self._wait(min([deadline_s, *due_s]))

    def _wait(self, until_s: float) -> None:
        """Wait until the agent or Serf has an answer, but no longer than `until_s`."""
        readable = select.poll()
        if self._by_serf.is_asked and self._by_serf.fileno() >= 0:
            readable.register(self._by_serf, select.POLLIN)
        if self._link.is_open:
            readable.register(self._link, select.POLLIN)
        readable.poll(max(0.0, until_s - self._clock()) * 1000 + 1)

    def _next_direct(self) -> Received | None:
        while (found := self._link.next()) is not None:
            number, node, answer = found
            request = self._requests.get(number)
            if request is not None:
                request.record(node, bool(answer))
                if not request.silent:
                    del self._requests[number]
            if not answer:
                self._reached.discard(node)
                continue
            if request is not None:
                self._latency_s[node] = self._clock() - request.sent_at_s
            try:
                received = Received(node, codec.decode_reply(answer, MAX_BYTES))
                self._reached.add(node)
                return received
            except codec.Garbled:
                self.undecodable += 1
        return None

    @property
    def answer_s(self) -> float:
        """The median latency of the direct answers if most voters answer directly, or else Serf's."""
        latencies_s = sorted(self._latency_s.values())
        is_known = 2 * len(latencies_s) > len(self._voters())
        return latencies_s[len(latencies_s) // 2] if is_known else self._by_serf.answer_s

    @property
    def message_bytes(self) -> int:
        """Messages may exceed the size of a Serf query only if all voters answer directly."""
        is_direct = self._link.is_open and self._voters() <= self._reached
        return REPLY_BYTES if is_direct else self._by_serf.message_bytes

    def _voters(self) -> set[str]:
        """Return the nodes that have the voter's tag and are alive."""
        return {node.name for node in self.last_members if node.votes and node.status == "alive"}

    def announce(self, news: Announce) -> None:
        """Let the agent send the user event, so that this process need not wait for Serf."""
        if self._link.is_open:
            self._link.ask(codec.encode(news), None)
        else:
            self._by_serf.announce(news)

    @property
    def last_members(self) -> tuple[Node, ...]:
        return self._by_serf.last_members

    def members(self) -> tuple[Node, ...]:
        """Return Serf's members. They are cached for a second, because every election asks for them."""
        if self._clock() >= self._members_until_s:
            self._by_serf.members()
            self._members_until_s = self._clock() + _MEMBERS_CACHE_S
        return self.last_members

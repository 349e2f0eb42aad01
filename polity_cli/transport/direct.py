"""Reaches the voters through this node's agent, and with Serf queries where that is not enough.

A message goes to the agent first, which passes it on directly (see `exchange.py`). A Serf query with the same
message follows if a voter has not answered after 20 ms, or after 2 s if the message is about many roles. It
follows at once if the agent can reach no majority, or none of the silent voters. Voters handle a message any
number of times, so it does not matter which answer arrives first.
"""

import select
import socket
from collections.abc import Callable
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
from polity_cli.transport.serf_queries import SerfNetwork
from polity_cli.wire import codec
from polity_cli.wire.fields import pack
from polity_cli.wire.frames import MAX_BYTES, REPLY_BYTES, frame, take_frame

QUERY_AFTER_S = 0.02
_MANY_QUERY_AFTER_S = 2.0
"""For messages about many roles, which take longer. An answer by Serf has room for a few roles only, so that
one Serf query would lead to hundreds."""
_MANY = (ListBallots, ListRegisters, PrepareMany, AcceptMany)
_SEND_TIMEOUT_S = 1.0
_MEMBERS_S = 1.0


def connect(serf: SerfClient, namespace: str, path: str) -> "DirectNetwork | SerfNetwork":
    """The way to the voters: through this node's agent if it has a socket at `path`, and by Serf."""
    by_serf = SerfNetwork(serf, namespace)
    try:
        return DirectNetwork(AgentLink(path), by_serf)
    except OSError:
        return by_serf


class AgentLink:
    """A connection to this node's agent. Raises OSError if there is no agent, or this user may not use it."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._socket = socket.socket(socket.AF_UNIX)
        # A hanging agent accepts nothing, and `connect` would then wait for it.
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
        """Send a message to the voters on `nodes`, or to all if that is empty.

        Returns the number that the answers repeat. With None it is an announcement, without answers.
        """
        self._number = (self._number + 1) % 2**32
        payload = pack([nodes, data])
        message = frame(self._number, payload)
        if nodes is None:
            # Not on this connection: if it is closed while answers are on their way, the agent reads no more.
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
            # The agent adds a node's name to the longest answer.
            if (message := take_frame(self._received, 2 * MAX_BYTES)) is not None:
                node, answer = msgpack.unpackb(message[1])
                return message[0], node, answer
            try:
                data = self._socket.recv(1 << 16)  # much larger buffers take longer than the rest
            except BlockingIOError:
                return None
            except OSError:
                data = b""
            if not data:
                self.close()
            self._received += data
        return None


class _Sent:
    """A message that was given to the agent. `asked` are the nodes that are alive and should answer."""

    def __init__(self, message: Query, again: bool, asked: set[str], now_s: float) -> None:
        self.message = message
        self.again = again
        self.asked = asked
        self.silent = set(asked)
        self.unreachable: set[str] = set()
        self.at_s = now_s
        if isinstance(message, _MANY):
            self.query_at_s = now_s + _MANY_QUERY_AFTER_S
        else:
            self.query_at_s = now_s if again else now_s + QUERY_AFTER_S
        self.is_queried = False

    def note(self, node: str, has_answered: bool) -> None:
        """`has_answered` is False if no direct answer is expected from this node."""
        if has_answered:
            self.silent.discard(node)
        else:
            self.unreachable.add(node)
        if self.silent <= self.unreachable or 2 * len(self.unreachable & self.asked) >= len(self.asked):
            self.query_at_s = 0.0


class DirectNetwork:
    """Implements `Network` with this node's agent and with Serf queries. Not to be shared between threads."""

    def __init__(
        self, link: AgentLink, by_serf: SerfNetwork, *, clock: Callable[[], float] = monotonic
    ) -> None:
        self._link = link
        self._by_serf = by_serf
        self._clock = clock
        self._sent: dict[int, _Sent] = {}
        self._answered_after_s: dict[str, float] = {}
        """How long each node took for its latest direct answer, unless it was silent since then."""
        self._members_until_s = 0.0
        self._reached: set[str] = set()
        """The nodes that have answered directly, and can still be reached."""
        self.undecodable = 0

    def close(self) -> None:
        self._link.close()
        self._by_serf.close()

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
        self._sent[number] = _Sent(message, again, set(nodes) or self._voters(), self._clock())

    def forget(self) -> None:
        for sent in self._sent.values():
            for node in sent.silent:
                self._answered_after_s.pop(node, None)
        self._sent.clear()
        self._by_serf.forget()

    def _ask_by_serf(self, message: Query, again: bool) -> None:
        with suppress(codec.TooLong):  # it is lost then, and operations expect that of messages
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
                return received  # it may make a query superfluous
            now_s = self._clock()
            for sent in self._sent.values():
                if now_s >= sent.query_at_s and not sent.is_queried:
                    sent.is_queried = True
                    self._ask_by_serf(sent.message, sent.again)
            if now_s >= deadline_s:
                return None
            due_s = (sent.query_at_s for sent in self._sent.values() if not sent.is_queried)
            self._wait(min([deadline_s, *due_s]))

    def _wait(self, until_s: float) -> None:
        """Wait for an answer on either way, or until this time."""
        readable = select.poll()
        if self._by_serf.is_asked and self._by_serf.fileno() >= 0:
            readable.register(self._by_serf, select.POLLIN)
        if self._link.is_open:
            readable.register(self._link, select.POLLIN)
        readable.poll(max(0.0, until_s - self._clock()) * 1000 + 1)

    def _next_direct(self) -> Received | None:
        while (found := self._link.next()) is not None:
            number, node, answer = found
            sent = self._sent.get(number)
            if sent is not None:
                sent.note(node, bool(answer))
                if not sent.silent:
                    del self._sent[number]
            if not answer:
                self._reached.discard(node)
                continue
            if sent is not None:
                self._answered_after_s[node] = self._clock() - sent.at_s
            try:
                received = Received(node, codec.decode_reply(answer, MAX_BYTES))
                self._reached.add(node)
                return received
            except codec.Garbled:
                self.undecodable += 1
        return None

    @property
    def answer_s(self) -> float:
        """The median of how long each node took for its latest answer: directly, if most voters do so."""
        taken_s = sorted(self._answered_after_s.values())
        is_known = 2 * len(taken_s) > len(self._voters())
        return taken_s[len(taken_s) // 2] if is_known else self._by_serf.answer_s

    @property
    def message_bytes(self) -> int:
        """Long messages reach only the voters that have a direct way."""
        is_direct = self._link.is_open and self._voters() <= self._reached
        return REPLY_BYTES if is_direct else self._by_serf.message_bytes

    def _voters(self) -> set[str]:
        """The nodes whose voters should answer."""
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
        """Return the nodes as Serf has shown them within the last second. Each election asks for them."""
        if self._clock() >= self._members_until_s:
            self._by_serf.members()
            self._members_until_s = self._clock() + _MEMBERS_S
        return self.last_members

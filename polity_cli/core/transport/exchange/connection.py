"""Implements the agent's asyncio connections: numbered messages, and the handshake between agents.

The handshake has three steps. Certificate and token are those of the agent that listens (the server).

1. The client sends the preamble, a hash of the token. The server checks it before the costly TLS handshake.
2. Both sides start TLS, and the client compares the certificate with the fingerprint in the server's tag.
3. The client sends the token itself as its first message.

When the server publishes a new token, the client keeps its connection by sending NEW_TOKEN and that token.
"""

import asyncio
import hmac
import socket
import ssl
import struct
from collections.abc import Callable, Collection
from contextlib import ExitStack, suppress
from hashlib import sha256
from typing import override

from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.core.transport.exchange.limits import PortClient
from polity_cli.core.transport.exchange.tls import SECRET_BYTES, fingerprint
from polity_cli.core.wire.frames import HEAD, MAX_BYTES, frame

NEW_TOKEN = b"new token "
HANDSHAKE_TIMEOUT_S = 5.0
"""Long enough for TCP to retransmit a lost packet twice, after 1 s and after 3 s."""
IDLE_S = 600
"""A client closes a connection that has been unused for this long."""
_KEEPALIVE_S = 30
"""TCP probes a connection after this much silence, and closes it if no answer arrives within as long again.

Both together are less than 90 s, after which some firewalls silently drop an idle connection's packets.
"""
MAX_UNSENT_BYTES = 4 << 20
"""New messages are dropped while more than this is buffered for a slow reader."""
PEER_ERRORS = (OSError, EOFError, ValueError, TypeError, LookupError)
"""What is raised when a peer disconnects, fails the handshake or sends malformed data."""
_MESSAGES_PER_ITERATION = 16
_WRITE_BYTES = 64 << 10
"""asyncio's TLS passes a whole write on to a buffer that `get_write_buffer_size` does not count."""
_UNACKNOWLEDGED_MS = 5000
"""By default TCP takes a quarter of an hour to notice that the other machine is gone."""
_TCP_THIN_LINEAR_TIMEOUTS, _TCP_RTO_MIN_US = 16, 45
"""Options of <linux/tcp.h> that Python does not name. The second exists since Linux 6.15."""
_RESEND_AFTER_US = 50_000
"""TCP's default is 200 ms. Less would resend packets whose acknowledgement a peer merely delays, by 40 ms."""


class _Reader(asyncio.StreamReader):
    """Counts the bytes that have arrived and are not read yet."""

    def __init__(self, client: PortClient) -> None:
        super().__init__()
        self.unread_bytes = 0
        self._client = client

    @override
    def feed_data(self, data: bytes) -> None:  # type: ignore[override]
        super().feed_data(data)
        self.unread_bytes += len(data)
        self._client.count_bytes(len(data))

    @override
    async def readexactly(self, n: int) -> bytes:
        data = await super().readexactly(n)
        self.unread_bytes -= n
        return data


class MessageStream:
    """Sends and receives framed messages (`wire/frames.py`). `client` is set for accepted connections."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, client: PortClient | None = None
    ) -> None:
        self._reader = reader
        self._writer = writer
        self._client = client
        self._unsent = bytearray()
        self._received = 0
        self._held_bytes = 0
        """The size of the latest message, which its receiver holds until the next one arrives."""

    @property
    def buffered_bytes(self) -> int:
        return self._held_bytes + self._unsent_bytes

    @property
    def _unsent_bytes(self) -> int:
        if self._writer.is_closing():
            return 0
        return len(self._unsent) + self._writer.transport.get_write_buffer_size()

    def close(self) -> None:
        """Close at once. An orderly shutdown would wait for a peer that may hang."""
        self._writer.transport.abort()

    def send(self, number: int, data: bytes) -> bool:
        """Send a message without waiting. Returns False if it was dropped: the peer is gone or too slow."""
        if self._writer.is_closing() or self._unsent_bytes > MAX_UNSENT_BYTES:
            return False
        if not self._unsent:  # all messages of one iteration of the event loop share a system call
            asyncio.get_running_loop().call_soon(self._flush)
        self._unsent += frame(number, data)
        if self._client is not None:
            self._client.count_bytes(HEAD.size + len(data))
        return True

    def _flush(self) -> None:
        for start in range(0, len(self._unsent), _WRITE_BYTES):
            if not self._writer.is_closing():
                self._writer.write(self._unsent[start : start + _WRITE_BYTES])
        self._unsent.clear()

    async def drain(self) -> None:
        await self._writer.drain()

    async def receive(self) -> tuple[int, bytes]:
        """Return the next message's number and bytes. Raises EOFError, and ValueError if it is too long."""
        self._received += 1
        if self._received % _MESSAGES_PER_ITERATION == 0:
            await asyncio.sleep(0)  # a sender with many buffered messages must not starve the others
        number, data = await _read_frame(self._reader, MAX_BYTES)
        self._held_bytes = len(data)
        if self._client is not None:
            await self._client.throttle()
        return number, data


async def _read_frame(reader: asyncio.StreamReader, max_bytes: int) -> tuple[int, bytes]:
    size, number = HEAD.unpack(await reader.readexactly(HEAD.size))
    if size > max_bytes:
        raise ValueError(f"{size} bytes, {max_bytes} at most")
    return number, await reader.readexactly(size)


async def accept_process(sock: socket.socket, client: PortClient) -> MessageStream:
    """Take over an accepted unix socket. Raises OSError."""
    return await _wrap_socket(sock, _Reader(client), client, None)


async def _wrap_socket(
    sock: socket.socket, reader: _Reader, client: PortClient, context: ssl.SSLContext | None
) -> MessageStream:
    loop = asyncio.get_running_loop()
    protocol = asyncio.StreamReaderProtocol(reader)
    transport, _ = await loop.connect_accepted_socket(lambda: protocol, sock, ssl=context)
    connection = MessageStream(reader, asyncio.StreamWriter(transport, protocol, reader, loop), client)
    client.buffered_bytes = lambda: reader.unread_bytes + connection.buffered_bytes
    return connection


async def connect_to_peer(
    host: str,
    endpoint: Endpoint,
    context: ssl.SSLContext,
    on_socket: Callable[[socket.socket], None] = lambda sock: None,
) -> MessageStream:
    """Connect to another agent, as the client of the handshake. Raises one of PEER_ERRORS.

    `on_socket` gets the socket before it connects.
    """
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
        with ExitStack() as on_error:
            sock = on_error.enter_context(socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET))
            _configure(sock)
            enable_quick_retransmission(sock)
            on_socket(sock)
            await loop.sock_connect(sock, (host, endpoint.port))
            await loop.sock_sendall(sock, preamble(endpoint.token))
            on_error.pop_all()  # from here on asyncio closes the socket
        reader, writer = await asyncio.open_connection(sock=sock, ssl=context, server_hostname="")
    connection = MessageStream(reader, writer)
    certificate = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    if certificate is None or fingerprint(certificate) != endpoint.fingerprint:
        connection.close()
        raise PermissionError("the certificate does not match the fingerprint")
    connection.send(0, endpoint.token.encode())
    return connection


async def check_preamble(sock: socket.socket, tokens: Collection[str]) -> str:
    """Perform the server's first handshake step, and return the matching token.

    On failure, this closes the socket and raises one of PEER_ERRORS.
    """
    with ExitStack() as on_error:
        on_error.enter_context(sock)
        _configure(sock)
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
            presented = await read_exactly(sock, SECRET_BYTES)
        for token in tokens:
            if hmac.compare_digest(presented, preamble(token)):
                on_error.pop_all()
                return token
        raise PermissionError("wrong preamble")


async def authenticate_peer(
    sock: socket.socket, token: str, context: ssl.SSLContext, client: PortClient
) -> MessageStream:
    """Complete the server's handshake, after which asyncio owns the socket. Raises one of PEER_ERRORS."""
    reader = _Reader(client)
    async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
        connection = await _wrap_socket(sock, reader, client, context)
        with ExitStack() as on_error:
            on_error.callback(connection.close)
            _, presented = await _read_frame(reader, 2 * SECRET_BYTES)
            if not hmac.compare_digest(presented, token.encode()):
                raise PermissionError("wrong token")
            on_error.pop_all()
    return connection


def preamble(token: str) -> bytes:
    """Return what a client sends before TLS: a hash of the token, since an eavesdropper can read it."""
    return sha256(token.encode()).digest()[:SECRET_BYTES]


async def read_exactly(sock: socket.socket, size: int) -> bytes:
    """Read from the bare socket, because a stream would also consume what follows the handshake."""
    received = b""
    while len(received) < size:
        part = await asyncio.get_running_loop().sock_recv(sock, size - len(received))
        if not part:
            raise EOFError
        received += part
    return received


def _configure(sock: socket.socket) -> None:
    """Make TCP send messages at once, and give up soon if the other machine does not acknowledge them."""
    sock.setblocking(False)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _UNACKNOWLEDGED_MS)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _KEEPALIVE_S)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, _KEEPALIVE_S)


def enable_quick_retransmission(sock: socket.socket) -> None:
    """Enable quick TCP retransmission on an unconnected socket, or on all connections of a listener.

    By default TCP doubles its wait after each loss, so three losses in a row outlast a short lease. Linear
    time-outs apply only after the first slow start, which BBR never ends on a quiet connection.
    """
    for option, value in (
        (socket.TCP_CONGESTION, b"reno"),
        (_TCP_THIN_LINEAR_TIMEOUTS, struct.pack("i", 1)),
        (_TCP_RTO_MIN_US, struct.pack("i", _RESEND_AFTER_US)),
    ):
        with suppress(OSError):  # an older kernel, or a sandbox
            sock.setsockopt(socket.IPPROTO_TCP, option, value)

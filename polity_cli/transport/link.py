"""The connection to another agent, and the messages on it."""

import socket
import ssl
from collections.abc import Callable, Generator
from hashlib import sha256
from time import monotonic

from polity_cli.transport.endpoint import Endpoint
from polity_cli.transport.loop import Channel, Loop
from polity_cli.transport.tls import SECRET_BYTES, fingerprint

HELLO_TIMEOUT_S = 5.0
_IDLE_S = 600
"""A connection without messages is closed after this time."""
_HANGS_AFTER_S = 0.1
_LOST_AFTER_S = 2.0
"""Longer than any answer takes, also one about many roles."""
_RETRY_S = 60.0
"""A port that did not answer is tried again after this time, or when its agent has a new token."""
_UNACKNOWLEDGED_MS = 5000
"""TCP alone would take a quarter of an hour to notice that the other machine is gone."""


class Link:
    """The connection to the agent at `place`. It opens with the next message whenever there is none."""

    def __init__(self, place: tuple[str, Endpoint], context: ssl.SSLContext, loop: Loop) -> None:
        self.place = place
        self._context = context
        self._loop = loop
        self._channel: Channel | None = None
        self._waiting: dict[int, Callable[[bytes | None], None]] = {}
        self._number = 0
        self._used_s = 0.0
        self._silent_since_s = float("inf")
        """Since when an answer is due: the time of the question, or of the last answer. Infinity if none."""
        self._retry_at_s = 0.0

    @property
    def responds(self) -> bool:
        """Whether there is a connection, and the agent does not keep messages waiting."""
        is_open = self._channel is not None and self._channel.is_open
        return is_open and monotonic() - self._silent_since_s < _HANGS_AFTER_S

    @property
    def seems_lost(self) -> bool:
        """Whether an answer is overdue, as behind a firewall that drops packets. TCP notices that later."""
        return monotonic() - self._silent_since_s >= _LOST_AFTER_S

    def close(self) -> None:
        if self._channel is not None:
            self._channel.close()

    def close_if_idle(self) -> None:
        if monotonic() > self._used_s + _IDLE_S:
            self.close()

    def ask(self, message: bytes, on_answer: Callable[[bytes | None], None]) -> None:
        """Send a message. `on_answer` gets the answer, or None if the agent cannot be reached."""
        self._used_s = monotonic()
        if self._channel is None and self._used_s >= self._retry_at_s:
            family = socket.AF_INET6 if ":" in self.place[0] else socket.AF_INET
            self._channel = self._loop.start(socket.socket(family), self._talk, self._end)
            self._channel.send(0, self.place[1].token.encode())
            self._loop.call_later(HELLO_TIMEOUT_S, self._channel.close_unless_open)
        self._number = (self._number + 1) % 2**32
        if self._channel is not None and self._channel.send(self._number, message):
            self._waiting[self._number] = on_answer
            self._silent_since_s = min(self._silent_since_s, self._used_s)
        else:
            on_answer(None)

    def _talk(self, channel: Channel) -> Generator[int, None, None]:
        host, endpoint = self.place
        prepare(channel.socket)
        yield from channel.connect((host, endpoint.port))
        channel.socket.send(knock(endpoint.token))
        certificate = yield from channel.start_tls(self._context, server_side=False)
        if certificate is None or fingerprint(certificate) != endpoint.fingerprint:
            return
        channel.open()
        while True:
            number, answer = yield from channel.read()
            self._waiting.pop(number)(answer)
            self._silent_since_s = monotonic() if self._waiting else float("inf")

    def _end(self) -> None:
        if self._channel is not None and not self._channel.is_open:
            self._retry_at_s = monotonic() + _RETRY_S
        self._channel = None
        self._silent_since_s = float("inf")
        waiting, self._waiting = self._waiting, {}
        for on_answer in waiting.values():
            on_answer(None)


def knock(token: str) -> bytes:
    """What an agent sends before the TLS handshake. So strangers are refused before that costly step.

    It is a hash of the token and not the token itself, because anybody on the way can read it.
    """
    return sha256(token.encode()).digest()[:SECRET_BYTES]


def prepare(connection: socket.socket) -> None:
    """Send messages at once, and end the connection if the other machine does not acknowledge them."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _UNACKNOWLEDGED_MS)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _IDLE_S)

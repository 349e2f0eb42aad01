"""Serves many connections in one thread.

    def echo(channel):
        channel.open()
        while True:
            number, data = yield from channel.read()
            channel.send(number, data)

    loop = Loop()
    loop.start(connection, echo)
    loop.run()

Each connection has a conversation: a generator that reads, and yields the event of epoll that it has to wait
for. Anything may be sent meanwhile. `asyncio` does this too, but takes 4 MB of each agent.
"""

import select
import socket
import ssl
from collections import deque
from collections.abc import Callable, Generator
from contextlib import suppress
from functools import partial
from heapq import heappop, heappush
from itertools import count
from time import monotonic
from typing import TypeVar

from polity_cli.system.log import report_bug
from polity_cli.wire.frames import MAX_BYTES, frame, take_frame

T = TypeVar("T")
Conversation = Callable[["Channel"], Generator[int, None, None]]

_MAX_UNSENT_BYTES = 4 << 20
_SENT_BYTES = 16 << 10
"""TLS sends so much at a time."""
_READ_BYTES = 1 << 16
"""More than a record of TLS has. So TLS keeps back no bytes, of which epoll could not tell."""
_HAS_FAILED = select.EPOLLHUP | select.EPOLLERR


class Loop:
    """`call` is for any thread, and everything else for the one that calls `run`."""

    def __init__(self) -> None:
        self._poll = select.epoll()
        self._channels: dict[int, Channel] = {}
        self._calls: deque[Callable[[], object]] = deque()
        self._later: list[tuple[float, int, Callable[[], None]]] = []
        self._numbers = count()
        self._is_stopped = False
        self._waker, woken = socket.socketpair()
        self._waker.setblocking(False)
        self.start(woken, _ignore)

    def run(self) -> None:
        """Serve until `stop` is called. An error of a call ends this too."""
        while not self._is_stopped:
            wait_s = max(0.0, self._later[0][0] - monotonic()) if self._later else None
            for file, event in self._poll.poll(wait_s, 1):  # one at a time, since it may close others
                channel = self._channels.get(file)
                if channel is not None:  # epoll keeps a closed file while a new process has a copy of it
                    channel.take(event)
            while self._later and self._later[0][0] <= monotonic():
                heappop(self._later)[2]()
            while self._calls:
                self._calls.popleft()()

    def stop(self) -> None:
        self._is_stopped = True

    def close(self) -> None:
        """End all conversations."""
        for channel in list(self._channels.values()):
            channel.close()
        self._waker.close()
        self._poll.close()

    def call(self, work: Callable[[], object]) -> None:
        """Have `run` call a function."""
        self._calls.append(work)
        with suppress(OSError):  # it wakes up already, or has ended
            self._waker.send(b"\0")

    def call_later(self, delay_s: float, work: Callable[[], None]) -> None:
        heappush(self._later, (monotonic() + delay_s, next(self._numbers), work))

    def start(
        self, connection: socket.socket, talk: Conversation, on_end: Callable[[], None] = lambda: None
    ) -> "Channel":
        """Begin a conversation soon. `on_end` is called when it is over."""
        channel = Channel(self, connection, talk, on_end)
        self._channels[channel.file] = channel
        self._poll.register(channel.file, channel.awaited)
        return channel

    def watch(self, channel: "Channel", events: int) -> None:
        self._poll.modify(channel.file, events)

    def forget(self, channel: "Channel") -> None:
        del self._channels[channel.file]
        with suppress(OSError):  # a TLS handshake that cannot begin closes it
            self._poll.unregister(channel.file)


class Channel:
    """A connection that never blocks. Its conversation ends with the connection, and the other way round.

    `awaited` are the events that the conversation waits for.
    """

    def __init__(
        self, loop: Loop, connection: socket.socket, talk: Conversation, on_end: Callable[[], None]
    ) -> None:
        connection.setblocking(False)
        self.socket = connection
        self.file = connection.fileno()
        self.awaited = self._watched = select.EPOLLIN | select.EPOLLOUT
        self.is_open = self.is_closed = False
        self._loop = loop
        self._talk = talk(self)
        self._on_end = on_end
        self._unsent = bytearray()
        self._unread = bytearray()

    def take(self, event: int) -> None:
        """Handle an event of epoll."""
        if event & select.EPOLLOUT:
            self._send()
        if event & (self.awaited | _HAS_FAILED):
            self.go_on()

    def go_on(self) -> None:
        """Continue the conversation, whatever it waits for."""
        if self.is_closed:
            return
        try:
            self.awaited = next(self._talk)
        except (StopIteration, OSError, EOFError, ValueError, TypeError, LookupError):
            self.close()  # the other side has gone, or sends nonsense
        except Exception:  # noqa: BLE001 - a bug in one conversation must not end the others
            self.close()
            report_bug()
        else:
            self._watch()

    def close(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            self._loop.forget(self)
            self._talk.close()
            self.socket.close()
            self._on_end()

    def close_unless_open(self) -> None:
        if not self.is_open:
            self.close()

    # Sending

    def open(self) -> None:
        """Begin to send."""
        self.is_open = True
        self._send()

    def send(self, number: int, data: bytes) -> bool:
        """Send a message, as soon as the channel is open.

        Returns False if the message is lost, as the other side has gone or does not read.
        """
        if self.is_closed or len(self._unsent) > _MAX_UNSENT_BYTES:
            return False
        self._unsent += frame(number, data)
        self._send()
        return True

    @property
    def has_unsent(self) -> bool:
        return bool(self._unsent)

    def _send(self) -> None:
        while self._unsent and self.is_open:
            try:
                del self._unsent[: self.socket.send(self._unsent[:_SENT_BYTES])]
            except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                break
            except OSError:
                self._unsent.clear()  # the conversation notices when it reads
        self._watch()

    def _watch(self) -> None:
        events = self.awaited | (select.EPOLLOUT if self._unsent and self.is_open else 0)
        if events != self._watched:
            self._watched = events
            self._loop.watch(self, events)

    # For the conversation

    def read(self, most: int = MAX_BYTES) -> Generator[int, None, tuple[int, bytes]]:
        """The next message and its number. Raises EOFError, and ValueError if it is longer than `most`."""
        while (message := take_frame(self._unread, most)) is None:
            yield select.EPOLLIN  # first, so that other connections have their turn
            part = yield from self.when_ready(partial(self.socket.recv, _READ_BYTES))
            if not part:
                raise EOFError
            self._unread += part
        return message

    @property
    def has_unread(self) -> bool:
        """Whether `read` may return without a wait."""
        return bool(self._unread)

    def receive(self, size: int) -> Generator[int, None, bytes]:
        """Exactly so many bytes, which come before all messages."""
        parts = []
        while size:
            part = yield from self.when_ready(partial(self.socket.recv, min(size, _READ_BYTES)))
            if not part:
                raise EOFError
            parts.append(part)
            size -= len(part)
        return b"".join(parts)

    def connect(self, address: tuple[str, int]) -> Generator[int, None, None]:
        with suppress(BlockingIOError):
            self.socket.connect(address)
        yield select.EPOLLOUT
        self.socket.getpeername()  # raises an error if there is no connection

    def start_tls(self, context: ssl.SSLContext, *, server_side: bool) -> Generator[int, None, bytes | None]:
        """Encrypt what follows. Returns the other side's certificate, which nobody has checked."""
        self.socket = encrypted = context.wrap_socket(
            self.socket, server_side=server_side, do_handshake_on_connect=False
        )
        yield from self.when_ready(encrypted.do_handshake)
        return encrypted.getpeercert(binary_form=True)

    def when_ready(self, call: Callable[[], T]) -> Generator[int, None, T]:
        """Repeat a call of the socket until it need not wait."""
        while True:
            try:
                return call()
            except (BlockingIOError, ssl.SSLWantReadError):
                yield select.EPOLLIN
            except ssl.SSLWantWriteError:
                yield select.EPOLLOUT

    def pause(self, seconds: float) -> Generator[int, None, None]:
        self._loop.call_later(seconds, self.go_on)
        yield 0


def _ignore(channel: Channel) -> Generator[int, None, None]:
    while True:
        yield from channel.receive(1)

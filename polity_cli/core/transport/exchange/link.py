"""Manages the link to another agent: connects on demand, and matches replies to requests."""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import closing
from math import inf

from polity_cli.core.transport.endpoint import Peer
from polity_cli.core.transport.exchange.connection import (
    IDLE_S,
    MAX_UNSENT_BYTES,
    NEW_TOKEN,
    PEER_ERRORS,
    MessageStream,
    connect_to_peer,
)
from polity_cli.core.transport.exchange.path import Path
from polity_cli.core.transport.exchange.silence import ReplyTimer
from polity_cli.system.clock import monotonic
from polity_cli.system.log import logger
from polity_cli.system.loop import contain_errors

_LOST_AFTER_S = 2.0
"""Replies count as lost after this long, by when TCP has retransmitted several times."""
_RETRY_S = 0.5
"""The back-off after a failed attempt to connect. An agent with a new token gets a new link at once."""
_MAX_PENDING = 8192
"""How many requests may wait for their answers. A peer may go on reading requests and answer none."""


class Link:
    """Sends requests to `peer`. It connects on demand, in a task that belongs to `tasks`.

    `on_lost` is called when the peer closes an established connection, as it does when it restarts. Links
    that share `pacing` start at most one connection per iteration of the event loop, because a thousand
    handshakes in one iteration would delay heartbeats.
    """

    def __init__(
        self,
        peer: Peer,
        context: ssl.SSLContext,
        tasks: asyncio.TaskGroup,
        on_lost: Callable[[], None] = lambda: None,
        pacing: asyncio.Lock | None = None,
    ) -> None:
        self.peer = peer
        self.token_changed_s = -inf
        self._on_lost = on_lost
        self.pacing = pacing
        self._context = context
        self._tasks = tasks
        self._task: asyncio.Task[None] | None = None
        self._connection: MessageStream | None = None
        self._backlog: dict[int, bytes] = {}
        """The requests that wait for the handshake, by number."""
        self._pending: dict[int, Callable[[bytes | None], None]] = {}
        """The callback of each unanswered request, by number."""
        self._number = 0
        self._last_used_s = 0.0
        self._retry_at_s = 0.0
        self._reply_timer = ReplyTimer()
        self._path = Path()
        self.has_failed = False
        """Whether the last attempt to connect has failed."""
        self.was_opened = False
        self.was_connected = False
        self.may_connect = True
        self.refused_since_s = inf
        """When the peer's machine began to close or refuse connections. Timeouts do not count."""

    @property
    def is_connected(self) -> bool:
        return self._connection is not None

    @property
    def is_responsive(self) -> bool:
        """Whether the link is connected, and its answers are worth waiting for."""
        return self._connection is not None and not self.why_overdue()

    @property
    def is_late(self) -> bool:
        """Whether the peer has been silent for longer than its round-trip time explains."""
        return self._reply_timer.lasted_s > self._path.usual_s

    def fault(self) -> str:
        """Return why answers may get lost, or "". A peer that is merely slow has no fault."""
        if self.has_failed:
            return "the last attempt to connect has failed"
        return self._path.fault() or self._reply_timer.fault()

    def why_overdue(self) -> str:
        """Return the fault if it is currently delaying a reply, otherwise ""."""
        fault = self.fault()
        return fault if self.has_failed or self.is_late else ""

    @property
    def seems_lost(self) -> bool:
        """Whether all answers are lost, as behind a firewall that drops packets. TCP is slower to give up."""
        return self._reply_timer.lasted_s >= _LOST_AFTER_S and bool(self.fault())

    @property
    def is_clogged(self) -> bool:
        """Whether the peer is hung and was sent a request recently.

        More requests would only pile up, but an occasional one shows whether the connection still exists.
        """
        return bool(self._reply_timer.fault()) and monotonic() < self._last_used_s + _LOST_AFTER_S

    @property
    def unanswered(self) -> int:
        return len(self._pending)

    def open(self) -> None:
        """Start to connect, unless there is a connection, or an attempt has just failed."""
        self.was_opened = True
        if self._task is None and self.may_connect and monotonic() >= self._retry_at_s:
            self._task = self._tasks.create_task(self._run())

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
            self._reset()

    def follow(self, peer: Peer) -> bool:
        """Return whether `peer` is this link's agent. If its token is new, send it on the open connection."""
        token = peer.endpoint.token
        if peer != Peer(self.peer.host, self.peer.endpoint._replace(token=token)):
            return False
        if peer != self.peer:
            self.peer, self._retry_at_s = peer, 0.0
            self.token_changed_s = monotonic()
            if self._task is not None:
                self.ask(NEW_TOKEN + token.encode(), lambda answer: None)
        return True

    def close_if_idle(self, idle_s: float) -> None:
        """Close the connection after `idle_s` without a request, or after IDLE_S if a reply is pending."""
        if monotonic() > self._last_used_s + (IDLE_S if self._pending else idle_s):
            self.close()

    def ask(self, message: bytes, on_answer: Callable[[bytes | None], None]) -> None:
        """Send a request. `on_answer` gets the answer, or None if the peer cannot be reached."""
        self._last_used_s = monotonic()
        self.open()
        self._number = (self._number + 1) % 2**32
        if len(self._pending) < _MAX_PENDING and self._send(self._number, message):
            self._pending[self._number] = self._reply_timer.timed(on_answer)
        else:
            on_answer(None)

    def _send(self, number: int, message: bytes) -> bool:
        """Send a request, or queue it until the handshake is done. Returns False if it was dropped."""
        if self._connection is not None:
            return self._connection.send(number, message)
        if self._task is None or sum(map(len, self._backlog.values())) > MAX_UNSENT_BYTES:
            return False
        self._backlog[number] = message
        return True

    async def _run(self) -> None:
        if self.pacing is not None:
            async with self.pacing:
                await asyncio.sleep(0)
        with contain_errors(*PEER_ERRORS):
            try:
                self._connection = await connect_to_peer(*self.peer, self._context, self._path.watch)
                self.has_failed = False
                self.was_connected = True
                self.refused_since_s = inf
                with closing(self._connection):
                    await self._exchange_messages(self._connection)
            except ConnectionError, EOFError:
                self.refused_since_s = min(self.refused_since_s, monotonic())
                if self.is_connected:
                    self._on_lost()
        logger.debug("no connection to the agent at %s; %d answers are lost", self.peer.host, self.unanswered)
        self._reset()  # not reached after `close`, which has done this already

    async def _exchange_messages(self, connection: MessageStream) -> None:
        """Send the backlog, then deliver answers until the connection fails."""
        for number, message in self._backlog.items():
            if not connection.send(number, message):
                self._pending.pop(number)(None)
        self._backlog.clear()
        while True:
            number, answer = await connection.receive()
            self._pending.pop(number)(answer)

    def _reset(self) -> None:
        """Forget the connection, and fail the requests that it has left unanswered."""
        if self._connection is None:
            self._retry_at_s = monotonic() + _RETRY_S
            self.has_failed = True
        self._task = self._connection = None
        self._backlog.clear()
        self._path.watch(None)
        pending, self._pending = self._pending, {}
        for on_answer in pending.values():
            on_answer(None)

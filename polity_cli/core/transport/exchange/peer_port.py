"""Serves the TCP port on which an agent accepts connections from other agents."""

import asyncio
import hmac
import socket
from collections.abc import Callable
from contextlib import closing
from functools import partial
from weakref import WeakValueDictionary

from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.core.transport.exchange.connection import (
    NEW_TOKEN,
    PEER_ERRORS,
    MessageStream,
    authenticate_peer,
    check_preamble,
    enable_quick_retransmission,
)
from polity_cli.core.transport.exchange.limits import PortLimit, claim_descriptors
from polity_cli.core.transport.exchange.listener import accept, listen
from polity_cli.core.transport.exchange.tls import server_context, shrink_read_buffers
from polity_cli.errors import Unfit
from polity_cli.serf.process import ALL_ADDRESSES
from polity_cli.system.log import logger, occurrence
from polity_cli.system.loop import contain_errors

_MAX_UNAUTHENTICATED = 128
"""The limit on connections that have not sent the preamble yet. They cannot evict those that have."""
_MAX_PEERS = 2048
"""Enough for 1,000 nodes, each with one link for votes and one for heartbeats and questions."""
_SCARCE_DESCRIPTORS = 1024
"""Up to this limit on open files, the other ports leave only a small share for the peers."""
_MAX_UNANSWERED = 64
"""How many messages of one connection may wait for the voter, and so delay those of other peers."""
_MAX_UNANSWERED_PER_HOST = 512


class PeerPort:
    """Passes each message of an authenticated peer to `answer`, with a function that sends the reply.

    `listen_on` is a host and a port; an empty host means this node's address in Serf. `endpoint` is what the
    agent publishes in its tag, or None while it does not listen. Raises Unfit if it cannot create a
    certificate.
    """

    def __init__(
        self,
        listen_on: tuple[str, int],
        answer: Callable[[bytes, Callable[[bytes], object]], None],
        tasks: asyncio.TaskGroup,
        token: str,
    ) -> None:
        self.endpoint: Endpoint | None = None
        self._listen_on = listen_on
        self._answer = answer
        self._tasks = tasks
        self._tokens = [token]
        """The tokens that are accepted. The last one is published."""
        self._presented_tokens: dict[asyncio.Task[object], str] = {}
        """Maps each connection's task to the latest token that its peer presented."""
        shrink_read_buffers()
        self._context, self._fingerprint = server_context()
        self._address: tuple[str, str] | None = None
        self._accepting: asyncio.Task[None] | None = None
        self._failures = 0
        self._unauthenticated = PortLimit(
            "unauthenticated connections to the direct port", claim_descriptors(_MAX_UNAUTHENTICATED, 1 / 16)
        )
        room = max(
            claim_descriptors(_MAX_PEERS, 1 / 8), claim_descriptors(_MAX_PEERS, 1 / 3, _SCARCE_DESCRIPTORS)
        )
        self._peers = PortLimit("connections of other agents", room, lacks_descriptors=room < _MAX_PEERS)
        self._host_windows: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    def add_token(self, token: str) -> None:
        """Publish a new token. Earlier tokens stay valid until they are revoked."""
        self._tokens.append(token)
        if self.endpoint is not None:
            self.endpoint = self.endpoint._replace(token=token)

    def revoke(self, token: str) -> None:
        """Stop accepting an old token, and close the connections that have not presented a newer one."""
        self._tokens.remove(token)
        for task, presented in self._presented_tokens.items():
            if presented == token:
                task.cancel()

    def move(self, listen_on: tuple[str, int]) -> None:
        """Change the listening address at the next call of `follow`. Existing connections stay open."""
        if listen_on != self._listen_on:
            self._listen_on = listen_on
            self._address = None

    async def follow(self, address: str, bound: str) -> bool:
        """Update the listener for Serf's advertised and bound addresses. Returns True for a new `endpoint`.

        After a failure the next call tries again: at a boot, an address may appear after the agent's start.
        """
        if (address, bound) == self._address:
            return False
        if self._accepting is not None:
            self._accepting.cancel()
            await asyncio.wait([self._accepting])  # frees the port
        self.endpoint = self._address = self._accepting = None
        try:
            listener = listen(*self._listen_on, address, bound)
        except Unfit as error:
            self._failures += 1
            logger.warning(
                "%s; trying again. Meanwhile, other nodes reach this one through Serf. If the error "
                "persists, %s",
                error,
                error.hint,
                extra=occurrence(self._failures),
            )
            return False
        enable_quick_retransmission(listener)
        self._address, self._failures = (address, bound), 0
        host, port = listener.getsockname()[:2]
        instead = "" if port == self._listen_on[1] else f" instead of {self._listen_on[1]}"
        logger.info("listening for other agents at %s, TCP port %d%s", host, port, instead)
        is_at_serf_address = not self._listen_on[0] or host in (*ALL_ADDRESSES, address)
        self.endpoint = Endpoint(
            port, self._tokens[-1], self._fingerprint, "" if is_at_serf_address else host
        )
        self._accepting = self._tasks.create_task(self._accept_agents(listener))
        return True

    async def _accept_agents(self, listener: socket.socket) -> None:
        with listener:
            while True:
                sock, address = await accept(listener)
                self._tasks.create_task(self._serve_agent(sock, address[0]))

    async def _serve_agent(self, sock: socket.socket, host: str) -> None:
        """Authenticate another agent, and answer its messages."""
        with contain_errors(*PEER_ERRORS):
            with self._unauthenticated.admit(host):
                token = await check_preamble(sock, self._tokens)
            task = asyncio.current_task()
            assert task is not None
            self._presented_tokens[task] = token
            task.add_done_callback(self._presented_tokens.pop)
            with (
                self._peers.admit(host) as client,
                closing(await authenticate_peer(sock, token, self._context, client)) as connection,
            ):
                await self._answer_all(connection, host, task)

    async def _answer_all(self, connection: MessageStream, host: str, task: asyncio.Task[object]) -> None:
        window = asyncio.Semaphore(_MAX_UNANSWERED)
        host_window = self._host_windows.setdefault(host, asyncio.Semaphore(_MAX_UNANSWERED_PER_HOST))

        def reply(number: int, answer: bytes) -> None:
            window.release()
            host_window.release()
            connection.send(number, answer)

        while True:
            await window.acquire()
            number, message = await connection.receive()
            await host_window.acquire()
            if message.startswith(NEW_TOKEN):
                for token in self._tokens:
                    if hmac.compare_digest(message, NEW_TOKEN + token.encode()):
                        self._presented_tokens[task] = token
                reply(number, b"")
            else:
                self._answer(message, partial(reply, number))
            await connection.drain()

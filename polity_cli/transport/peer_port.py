"""The TCP port at which an agent answers other agents."""

import asyncio
import secrets
import socket
from collections.abc import Callable
from contextlib import closing
from functools import partial

from polity_cli.system.log import logger
from polity_cli.transport.connection import PEER_ERRORS, Connection, authenticate_peer, contain_errors
from polity_cli.transport.endpoint import Endpoint
from polity_cli.transport.listener import ALL_ADDRESSES, accept, listen
from polity_cli.transport.tls import SECRET_BYTES, server_context

_MAX_UNAUTHENTICATED = 64
"""How many peers may be in the handshake at a time. A few more can wait in the kernel's backlog."""
_MAX_UNANSWERED = 64
"""How many messages of one connection may wait for the voter, and so delay those of other peers."""


class PeerPort:
    """Passes each message of an authenticated peer to `answer`, with a function that sends the reply.

    `listen_on` is a host and a port; an empty host means this node's address in Serf. `endpoint` is what the
    agent publishes in its tag, or None while it does not listen. Raises Unfit if there can be no certificate.
    """

    def __init__(
        self,
        listen_on: tuple[str, int],
        answer: Callable[[bytes, Callable[[bytes], object]], None],
        tasks: asyncio.TaskGroup,
    ) -> None:
        self.endpoint: Endpoint | None = None
        self._listen_on = listen_on
        self._answer = answer
        self._tasks = tasks
        self._token = secrets.token_urlsafe(SECRET_BYTES)
        self._context, self._fingerprint = server_context()
        self._address: str | None = None
        self._accepting: asyncio.Task[None] | None = None

    async def follow(self, address: str) -> bool:
        """Listen as befits this address in Serf. Returns True if `endpoint` has changed. Raises OSError."""
        if address == self._address:
            return False
        if self._accepting is not None:
            self._accepting.cancel()
            await asyncio.wait([self._accepting])  # frees the port
        self._address = address
        listener = listen(*self._listen_on, address)
        host, port = listener.getsockname()[:2]
        instead = "" if port == self._listen_on[1] else f" instead of {self._listen_on[1]}"
        logger.info("listening for other agents at %s, TCP port %d%s", host, port, instead)
        is_at_serf_address = host in (*ALL_ADDRESSES, address)
        self.endpoint = Endpoint(port, self._token, self._fingerprint, "" if is_at_serf_address else host)
        self._accepting = self._tasks.create_task(self._accept_agents(listener))
        return True

    async def _accept_agents(self, listener: socket.socket) -> None:
        permits = asyncio.Semaphore(_MAX_UNAUTHENTICATED)
        with listener:
            while True:
                await permits.acquire()
                self._tasks.create_task(self._serve_agent(await accept(listener), permits))

    async def _serve_agent(self, sock: socket.socket, permits: asyncio.Semaphore) -> None:
        """Authenticate another agent, release the permit for its handshake, and answer its messages."""
        with contain_errors(*PEER_ERRORS):
            try:
                connection = await authenticate_peer(sock, self._token, self._context)
            finally:
                permits.release()
            with closing(connection):
                await self._answer_all(connection)

    async def _answer_all(self, connection: Connection) -> None:
        window = asyncio.Semaphore(_MAX_UNANSWERED)

        def reply(number: int, answer: bytes) -> None:
            window.release()
            connection.send(number, answer)

        while True:
            await window.acquire()
            number, message = await connection.receive()
            self._answer(message, partial(reply, number))
            await connection.drain()

"""Accepts connections from local processes, on the two sockets that `../access.py` describes."""

import asyncio
import hmac
import os
import socket
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AbstractContextManager, ExitStack, closing
from io import FileIO
from typing import Any, override

import msgpack

from polity_cli.core.transport.access import AGENT, CALL, MESSAGES, PROOF_BYTES, proof
from polity_cli.core.transport.exchange.connection import (
    HANDSHAKE_TIMEOUT_S,
    PEER_ERRORS,
    MessageStream,
    accept_process,
    read_exactly,
)
from polity_cli.core.transport.exchange.limits import PortClient, PortLimit, claim_descriptors
from polity_cli.core.transport.exchange.listener import accept
from polity_cli.core.transport.lending import DONE
from polity_cli.core.wire.frames import HEAD
from polity_cli.system.loop import contain_errors
from polity_cli.system.peers import credentials_of

_MAX_CONNECTIONS = 2048
_MAX_UNAUTHENTICATED = 128
"""The limit on connections that have not sent their proof yet. They cannot evict authenticated ones."""
_MAX_CALL_BYTES = 1024


class _ProcessSocket(socket.socket):
    """A connection on which the exit of the process shows only as the end of its data.

    A command may exit before the agent has read its last messages. asyncio would discard them at the first
    error, whether that comes from sending a reply or from a reply that the process has left unread.
    """

    @override
    def send(self, data: Any, flags: int = 0, /) -> int:
        try:
            return super().send(data, flags)
        except ConnectionError:
            return len(data)

    @override
    def sendmsg(self, buffers: Iterable[Any], /, *options: Any) -> int:
        parts = list(buffers)
        try:
            return super().sendmsg(parts, *options)
        except ConnectionError:
            return sum(map(len, parts))

    @override
    def recv(self, size: int, flags: int = 0, /) -> bytes:
        try:
            return super().recv(size, flags)
        except ConnectionResetError:  # a unix socket reports this only after all its data
            return b""


class LocalPort:
    """Calls `serve` for each connection that carries messages, and `call` for each request of `lending`.

    If `call` returns a file, the process gets that file.
    """

    def __init__(
        self,
        serve: Callable[[MessageStream], Awaitable[None]],
        call: Callable[[list[Any]], Awaitable[FileIO | None]],
        tasks: asyncio.TaskGroup,
    ) -> None:
        self._serve = serve
        self._call = call
        self._tasks = tasks
        self._limit = PortLimit("connections of local processes", claim_descriptors(_MAX_CONNECTIONS, 1 / 2))
        self._unauthenticated = PortLimit(
            "unauthenticated local connections", claim_descriptors(_MAX_UNAUTHENTICATED, 1 / 16)
        )

    async def accept(self, listener: socket.socket, token: str = "") -> None:
        """Serve each connection in a new task; with a `token`, only after its proof. Never returns."""
        while True:
            accepted, _ = await accept(listener)
            sock = _ProcessSocket(fileno=accepted.detach())
            sock.setblocking(False)
            self._tasks.create_task(self._serve_socket(sock, token))

    async def _serve_socket(self, sock: socket.socket, token: str) -> None:
        with contain_errors(*PEER_ERRORS), ExitStack() as stack:
            unowned = stack.enter_context(ExitStack())
            unowned.enter_context(sock)
            purpose = await self._authenticate(sock, token) if token else MESSAGES
            client = stack.enter_context(_admit(self._limit, sock))
            if purpose == CALL:
                await self._answer_call(sock, client)
            else:
                unowned.pop_all()  # from here on asyncio closes the socket
                await self._serve(stack.enter_context(closing(await accept_process(sock, client))))

    async def _authenticate(self, sock: socket.socket, token: str) -> str:
        """Return what the connection is for. Raises one of PEER_ERRORS."""
        with _admit(self._unauthenticated, sock):
            async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
                presented = await read_exactly(sock, PROOF_BYTES)
        for purpose in (MESSAGES, CALL):
            if hmac.compare_digest(presented, proof(token, purpose)):
                sock.send(proof(token, AGENT))
                return purpose
        raise PermissionError("wrong proof")

    async def _answer_call(self, sock: socket.socket, client: PortClient) -> None:
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
            size, _ = HEAD.unpack(await read_exactly(sock, HEAD.size))
            if size > _MAX_CALL_BYTES:
                raise ValueError(f"{size} bytes, {_MAX_CALL_BYTES} at most")
            request = msgpack.unpackb(await read_exactly(sock, size))
        await client.throttle()
        if (file := await self._call(request)) is None:
            sock.send(DONE)
        else:
            with file:  # the process's lock would last for as long as this copy is open
                socket.send_fds(sock, [DONE], [file.fileno()])


def _admit(limit: PortLimit, sock: socket.socket) -> AbstractContextManager[PortClient]:
    pid, uid = credentials_of(sock)
    return limit.admit(f"user {uid}", f"process {pid}", is_guest=uid not in (0, os.geteuid()))

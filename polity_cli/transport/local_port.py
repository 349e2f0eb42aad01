"""Accepts the processes of an agent's own node on its unix socket."""

import asyncio
import os
import socket
import struct
from collections.abc import Awaitable, Callable
from contextlib import closing

from polity_cli.transport.connection import PEER_ERRORS, Connection, accept_process, contain_errors
from polity_cli.transport.limits import PortLimit, claim_descriptors
from polity_cli.transport.listener import accept

_MAX_CONNECTIONS = 2048
_CREDENTIALS = struct.Struct("iII")


async def accept_processes(
    listener: socket.socket, serve: Callable[[Connection], Awaitable[None]], tasks: asyncio.TaskGroup
) -> None:
    """Call `serve` in a new task for each connection, and close the connection afterwards. Never returns."""
    limit = PortLimit("connections of local processes", claim_descriptors(_MAX_CONNECTIONS, 1 / 2))

    async def admit(sock: socket.socket) -> None:
        credentials = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        pid, uid, _ = _CREDENTIALS.unpack(credentials)
        with (
            contain_errors(*PEER_ERRORS),
            limit.admit(f"user {uid}", f"process {pid}", is_guest=uid not in (0, os.geteuid())) as client,
            closing(await accept_process(sock, client)) as connection,
        ):
            await serve(connection)

    while True:
        sock, _ = await accept(listener)
        tasks.create_task(admit(sock))

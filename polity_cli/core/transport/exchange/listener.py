"""Opens the agent's listening sockets: TCP for other agents and HTTP, and unix sockets for local use."""

import asyncio
import errno
import os
import secrets
import socket
from contextlib import ExitStack
from typing import Any

from polity_cli.core.transport.access import shared_name
from polity_cli.core.transport.endpoint import socket_address
from polity_cli.errors import Unfit
from polity_cli.serf.process import ALL_ADDRESSES
from polity_cli.system.log import logger, occurrence

_BACKLOG = 4096
"""The kernel's default limit. `socket.SOMAXCONN` depends on how Python was built, and may be only 128."""
_ACCEPT_RETRY_S = 0.1
"""Prevents a busy loop when file descriptors run out, without delaying clients much."""
_DISK_RETRY_S = 1.0
"""An attempt costs only a few system calls."""
_DISK_FAULTS = errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO


def listen(host: str, port: int, address: str, bound: str = "") -> socket.socket:
    """Listen at `host` or, if that is empty, at `address`, this node's address in Serf. Raises Unfit.

    If the port is taken, any free port is used. `address` may belong to a router in front of this machine.
    The socket never listens at more addresses than Serf, which binds `bound` ("" if that is unknown).
    """
    if host:
        candidates = [host]
    elif bound in ALL_ADDRESSES:
        candidates = [address, bound]
    else:
        candidates = [bound or address]
    reason = ""
    for candidate in candidates:
        for number in (port, 0):
            try:
                return listen_tcp(candidate, number)
            except OSError as error:
                reason = reason or f"{error.strerror}"
    raise Unfit(
        f"cannot listen at {candidates[0]}: {reason}",
        hint="set `listen` under [direct] in the configuration file to an address of this machine",
    )


def listen_tcp(host: str, port: int, backlog: int = _BACKLOG) -> socket.socket:
    """Listen at exactly this address. Raises OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    dual_stack = host == "::" and socket.has_dualstack_ipv6()
    return socket.create_server((host, port), family=family, backlog=backlog, dualstack_ipv6=dual_stack)


def listen_locally(path: str, kind: int = socket.SOCK_STREAM) -> socket.socket:
    """Listen at a unix socket that only this user and root can use. Raises OSError."""
    # The path may be too long for a socket address, so bind a short name and then rename it.
    folder, temporary = os.path.dirname(path), f".{secrets.token_hex(8)}.socket"
    listener = socket.socket(socket.AF_UNIX, kind)
    try:
        os.fchmod(listener.fileno(), 0o600)  # `bind` gives the file this mode
        with socket_address(folder) as address, ExitStack() as on_error:
            listener.bind(f"{address}/{temporary}")
            on_error.callback(os.unlink, f"{address}/{temporary}")
            if kind == socket.SOCK_STREAM:
                listener.listen(_BACKLOG)
            os.replace(f"{address}/{temporary}", path)
            on_error.pop_all()
    except BaseException:
        listener.close()
        raise
    return listener


def listen_if_disk_is_writable(path: str) -> socket.socket | None:
    """Like `listen_locally`, but return None if the disk is full, read-only or failing."""
    try:
        return listen_locally(path)
    except OSError as error:
        if error.errno not in _DISK_FAULTS:
            raise
        return None


async def listen_when_disk_is_writable(path: str) -> socket.socket:
    """Like `listen_locally`, but wait until the disk accepts the socket's file."""
    failures = 0
    while (listener := listen_if_disk_is_writable(path)) is None:
        failures += 1
        logger.warning(
            "cannot create %s, because the disk is full, read-only or failing; retrying until it is repaired",
            path,
            extra=occurrence(failures),
        )
        await asyncio.sleep(_DISK_RETRY_S)
    return listener


def listen_shared(token: str) -> socket.socket:
    """Listen at the socket that all users of this network namespace can reach. Raises OSError."""
    return socket.create_server(shared_name(token), family=socket.AF_UNIX, backlog=_BACKLOG)


async def accept(listener: socket.socket) -> tuple[socket.socket, Any]:
    """Return the next connection, and the address of its peer.

    `asyncio.start_server` cannot limit its connections, and floods the log with tracebacks when the process
    runs out of file descriptors. `sock_accept` logs one if a connection arrives just as it is cancelled.
    """
    listener.setblocking(False)
    await asyncio.sleep(0)  # let other tasks run even while connections are queued
    while True:
        try:
            connection, address = listener.accept()
        except BlockingIOError:
            await _until_readable(listener.fileno())
        except OSError:  # for example, too many open files
            await asyncio.sleep(_ACCEPT_RETRY_S)
        else:
            connection.setblocking(False)
            return connection, address


async def _until_readable(descriptor: int) -> None:
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(descriptor, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(descriptor)

"""An agent's listening sockets: TCP for other agents, and unix sockets for the processes of its node."""

import asyncio
import os
import socket
from contextlib import suppress

from polity_cli.errors import Unfit
from polity_cli.transport.endpoint import socket_address

_ACCEPT_RETRY_S = 1.0
ALL_ADDRESSES = ("::", "0.0.0.0")


def listen(host: str, port: int, address: str) -> socket.socket:
    """Listen at `host` or, if that is empty, at `address`, this node's address in Serf. Raises Unfit.

    If the port is taken, any free port is used. If `address` does not belong to this machine (it may belong
    to a router in front of it), the socket listens at all addresses.
    """
    reason = ""
    for candidate in [host] if host else [address, *ALL_ADDRESSES]:
        for number in (port, 0):
            try:
                return _listen(candidate, number)
            except OSError as error:
                reason = reason or f"{error.strerror}"
    raise Unfit(
        f"cannot listen at {host or address}: {reason}", hint="correct `listen` in the table [direct]"
    )


def _listen(host: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    dual_stack = host == "::" and socket.has_dualstack_ipv6()
    return socket.create_server((host, port), family=family, dualstack_ipv6=dual_stack)


def listen_locally(path: str, kind: int = socket.SOCK_STREAM) -> socket.socket:
    """Listen at a unix socket that only this user and root can use. Raises OSError."""
    with suppress(FileNotFoundError):
        os.unlink(path)
    listener = socket.socket(socket.AF_UNIX, kind)
    try:
        os.fchmod(listener.fileno(), 0o600)  # `bind` gives the file this mode
        with socket_address(path) as address:
            listener.bind(address)
        if kind == socket.SOCK_STREAM:
            listener.listen()
    except BaseException:
        listener.close()
        raise
    return listener


async def accept(listener: socket.socket) -> socket.socket:
    listener.setblocking(False)
    while True:
        try:
            sock, _ = await asyncio.get_running_loop().sock_accept(listener)
        except OSError:  # for example, too many open files
            await asyncio.sleep(_ACCEPT_RETRY_S)
        else:
            return sock

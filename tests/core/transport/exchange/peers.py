"""Blocking connections to an agent's direct port. `sockets` is the ExitStack that closes them."""

import select
import socket

from polity_cli.core.transport.exchange.connection import preamble
from polity_cli.core.transport.exchange.tls import client_context
from polity_cli.core.wire.frames import frame


def silent_peer(sockets, endpoint, host="127.0.0.1"):
    address = endpoint.host or "127.0.0.1", endpoint.port
    return sockets.enter_context(socket.create_connection(address, 20, (host, 0)))


def peer_with_token(sockets, endpoint, host="127.0.0.1"):
    raw = silent_peer(sockets, endpoint, host)
    raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # as an agent does
    raw.sendall(preamble(endpoint.token))
    peer = sockets.enter_context(client_context().wrap_socket(raw))
    peer.sendall(frame(0, endpoint.token.encode()))
    return peer


def is_answered(peer):
    peer.sendall(frame(1, b"hello"))
    return peer.recv(100) == frame(1, b"n1:hello")


def count_open(socks):
    closed = select.poll()
    for sock in socks:
        closed.register(sock, select.POLLRDHUP)
    return len(socks) - len(closed.poll(0))

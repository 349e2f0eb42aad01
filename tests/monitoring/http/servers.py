"""Runs the HTTP server in a thread of the test process."""

import socket
import threading
from contextlib import contextmanager, suppress

from polity_cli.devcluster import wait_for
from polity_cli.monitoring.http.server import Server
from polity_cli.system.loop import EventLoop, Worker


def blocking_route(respond):
    worker = Worker("route")
    return lambda _: worker.share(respond)


@contextmanager
def running(address, routes):
    """Run a server for a `with` block, and check that it stops promptly."""
    loop = EventLoop()
    thread = threading.Thread(target=loop.run, args=[Server(*address, routes).serve()], daemon=True)
    thread.start()
    try:
        yield
    finally:
        loop.stop()
        thread.join(5)
    assert not thread.is_alive()


@contextmanager
def serving(routes):
    """Run a server on a free port, and yield its address once it listens."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()
    with running(address, routes):
        wait_for(lambda: _is_listening(address), 5, "the server to listen")
        yield address


def _is_listening(address):
    with suppress(ConnectionRefusedError), socket.create_connection(address):
        return True
    return False


def send(address, data):
    connection = socket.create_connection(address, timeout=5)
    connection.sendall(data)
    return connection


def receive_all(connection):
    return b"".join(iter(lambda: connection.recv(1_000_000), b"")).decode()


def ask(address, data):
    """Send a request, and return the status and the body of the response."""
    with send(address, data) as connection:
        head, _, body = receive_all(connection).partition("\r\n\r\n")
    assert "Allow: GET, HEAD, OPTIONS" in head
    return int(head.split()[1]), body

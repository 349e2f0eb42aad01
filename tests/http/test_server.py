"""The HTTP server: what it answers, and what it refuses."""

from __future__ import annotations

import itertools
import socket
import threading
import time

import pytest

from polity_cli.http import server
from polity_cli.http.future import Future
from polity_cli.http.server import Response, Server


def explode(_):
    raise RuntimeError("a bug")


def later(failure):
    """A response that comes from another thread, after a moment."""
    future = Future()

    def settle():
        if failure:
            future.set_exception(RuntimeError("a bug"))
        else:
            future.set_result(Response(200, body=b"late"))

    threading.Timer(0.02, settle).start()
    return future


COUNTER = itertools.count()
ROUTES = {
    "/later/": later,
    "/": lambda rest: Response(200, body=b"home"),
    "/health": lambda rest: Response(503, body=b"sick"),
    "/role/": lambda rest: Response(200, "application/json", repr(rest).encode(), (("X-Test", "1"),)),
    "/big": lambda rest: Response(200, body=b"x" * 30_000_000),
    "/count": lambda rest: Response(200, body=b"%d" % next(COUNTER)),
    "/bug": explode,
}


class Running:
    def __init__(self):
        self.log = []
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.address = free.getsockname()
        self.server = Server(*self.address, ROUTES, self.log.append)
        self.thread = threading.Thread(target=self.server.run, daemon=True)
        self.thread.start()
        self.wait_for("answering")

    def wait_for(self, text):
        deadline = time.monotonic() + 5
        while not any(text in line for line in self.log):
            assert time.monotonic() < deadline, self.log
            time.sleep(0.005)

    def connect(self):
        return socket.create_connection(self.address, timeout=5)

    def ask(self, request):
        """Send bytes, and return all that comes until the server closes the connection."""
        with self.connect() as connection:
            connection.sendall(request)
            return b"".join(iter(lambda: connection.recv(100_000), b"")).decode()


@pytest.fixture(scope="module")
def running():
    running = Running()
    yield running
    running.server.stop()
    running.thread.join(5)
    assert not running.thread.is_alive()


def request(line, *headers):
    return "\r\n".join([f"{line} HTTP/1.1", "Host: here", "Connection: close", *headers, "", ""]).encode()


@pytest.mark.parametrize(
    ("line", "status", "body"),
    [
        ("GET /", 200, "home"),
        ("GET /health", 503, "sick"),
        ("HEAD /health", 503, ""),
        ("OPTIONS /health", 503, ""),
        ("GET /role/a%20b/%C3%A9?x", 200, "'a b/é'"),
        ("GET /role/", 200, "''"),
        ("GET /role", 404, "there is nothing here\n"),
        ("GET /health/x", 404, "there is nothing here\n"),
        ("GET //", 404, "there is nothing here\n"),
        ("POST /", 405, "POST is not possible: this only answers GET, HEAD, OPTIONS\n"),
        ("nonsense", 400, "the first line is not that of an HTTP/1.1 request\n"),
        ("GET /bug", 500, "polity has failed; its log says why\n"),
        ("GET /later/", 200, "late"),
        ("GET /later/bug", 500, "polity has failed; its log says why\n"),
    ],
)
def test_answers(running, line, status, body):
    head, _, got = running.ask(request(line)).partition("\r\n\r\n")
    assert int(head.split()[1]) == status
    assert got == body
    assert "Allow: GET, HEAD, OPTIONS" in head


def test_a_request_may_come_in_pieces(running):
    with running.connect() as connection:
        for at in range(0, 100, 7):
            connection.sendall(request("GET /health")[at : at + 7])
            time.sleep(0.001)
        assert connection.recv(1000).endswith(b"sick")


def test_the_same_request_gets_the_same_response_for_a_moment(running, monkeypatch):
    monkeypatch.setattr(server, "REPEAT_S", 60)
    running.server._repeated_until_s = 0.0
    first = running.ask(request("GET /count"))
    assert running.ask(request("GET /count")) == first
    running.server._repeated_until_s = 0.0
    assert running.ask(request("GET /count")) != first


def test_a_busy_server_rests_between_clients(running, monkeypatch):
    rests = []
    monkeypatch.setattr(server, "_SHARE", 1e-6)
    monkeypatch.setattr(time, "sleep", rests.append)
    running.ask(request("GET /health"))
    while not any(rests):
        threading.Event().wait(0.01)
    assert max(rests) == pytest.approx(server._REST_S, rel=0.5)


def test_a_slow_reader_gets_everything(running):
    with running.connect() as connection:
        connection.sendall(request("GET /big"))
        time.sleep(0.05)
        assert running.ask(request("GET /health")).endswith("sick")
        assert sum(len(data) for data in iter(lambda: connection.recv(1_000_000), b"")) > 30_000_000


def test_heads_that_are_too_long_are_refused(running):
    for head in (request("GET /", "X: " + "x" * 9000), b"GET / HTTP/1.1\r\n" + b"X: y\r\n" * 2000):
        assert running.ask(head).startswith("HTTP/1.1 431 ")


def test_new_clients_replace_the_slowest(running, monkeypatch):
    monkeypatch.setattr(server, "_MAX_WAITING", 2)
    with running.connect() as first, running.connect() as second, running.connect() as third:
        for client in (first, second, third):
            client.sendall(b"GET /health HTTP/1.1\r\n")
        assert first.recv(1000) == b""
        for client in (second, third):
            client.sendall(b"\r\n")
            assert client.recv(1000).endswith(b"sick")


def test_clients_that_take_too_long_are_given_up(monkeypatch):
    monkeypatch.setattr(server, "_LONGEST_S", 0.01)
    monkeypatch.setattr(server, "_TICK_S", 0.02)
    running = Running()
    assert running.ask(b"GET / HT") == ""
    running.server.stop()
    running.thread.join(5)


def test_an_address_that_is_taken_is_tried_again(monkeypatch):
    monkeypatch.setattr(server, "_RETRY_S", 0.01)
    log = []
    with socket.create_server(("127.0.0.1", 0)) as other:
        late = Server(*other.getsockname(), ROUTES, log.append)
        thread = threading.Thread(target=late.run, daemon=True)
        thread.start()
        while not log:
            time.sleep(0.001)
    assert "in use" in log[0]
    while "answering" not in log[-1]:
        time.sleep(0.001)
    late.stop()
    thread.join(5)
    assert not thread.is_alive()

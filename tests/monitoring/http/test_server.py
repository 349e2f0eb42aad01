"""The HTTP server: what it answers, and what it refuses."""

import asyncio
import gc
import os
import resource
import socket
import threading
import time
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.monitoring.http import server
from polity_cli.monitoring.http.server import HttpResponse
from tests.monitoring.http.servers import ask, blocking_route, receive_all, running, send, serving
from tests.proofs.simulator.source import replace_source

NOT_HTTP = "invalid HTTP/1.1 request line\n"


def fail():
    raise RuntimeError("a bug")


def route(respond):
    async def answer(name):
        return respond(name)

    return answer


ROUTES = {
    "/": route(lambda _: HttpResponse(200, body=b"home")),
    "/health": route(lambda _: HttpResponse(503, body=b"sick")),
    "/role/": route(
        lambda name: HttpResponse(200, "application/json", repr(name).encode(), (("X-Test", "1"),))
    ),
    "/big": route(lambda _: HttpResponse(200, body=b"x" * 30_000_000)),
    "/bug": route(lambda _: fail()),
    "/thread": blocking_route(lambda: HttpResponse(200, body=b"late")),
    "/thread-bug": blocking_route(fail),
}


@pytest.fixture(scope="module")
def address():
    with serving(ROUTES) as address:
        yield address


def request(line, *headers):
    return "\r\n".join([f"{line} HTTP/1.1", "Host: here", "Connection: close", *headers, "", ""]).encode()


@pytest.mark.parametrize(
    ("line", "status", "body"),
    [
        ("GET /", 200, "home"),
        ("GET /?a=b", 200, "home"),
        ("GET http://here", 200, "home"),
        ("OPTIONS *", 200, ""),
        ("GET /health", 503, "sick"),
        ("HEAD /health", 503, ""),
        ("OPTIONS /health", 503, ""),
        ("GET /role/a%20b/%C3%A9?x", 200, "'a b/é'"),
        ("GET /role/a+b%3F", 200, "'a+b?'"),
        ("GET /role/é", 200, "'é'"),
        ("GET HTTPS://here:1/role/a?b", 200, "'a'"),
        ("GET /role/", 200, "''"),
        ("GET /role", 404, "not found\n"),
        ("GET /health/x", 404, "not found\n"),
        ("GET //", 404, "not found\n"),
        ("POST /", 405, "POST is not allowed; use one of GET, HEAD, OPTIONS\n"),
        ("nonsense", 400, NOT_HTTP),
        ("GET ", 400, NOT_HTTP),
        ("GET http://[here", 400, "invalid URL\n"),
        ("GET /role/%ff", 400, "the path is not valid UTF-8\n"),
        ("GET /bug", 500, "internal error; see the log of `polity agent`\n"),
        ("GET /thread", 200, "late"),
        ("GET /thread-bug", 500, "internal error; see the log of `polity agent`\n"),
    ],
)
def test_each_request_gets_the_expected_status_and_body(address, line, status, body):
    assert ask(address, request(line)) == (status, body)


@pytest.mark.parametrize(
    "data",
    [
        b"GET /role/web HTTP/1.0\r\n\r\n",
        b"GET /role/web HTTP/1.1\r\n\r\n",
        b"GET /role/web HTTP/1.0\n\n",
        b"GET /role/web HTTP/1.0\r\n\n",
        b"GET /role/web HTTP/1.1\nHost: here\n\n",
        b"GET /role/web HTTP/1.1\r\nhost: a\r\nHOST : a b\r\nno colon\r\n\r\n",
        b"GET /role/web HTTP/1.1\r\nContent-Length: none\r\nTransfer-Encoding: gzip\r\n\r\n",
        b"GET /role/web HTTP/1.1\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n",
        b"GET /role/web HTTP/1.1\r\n\r\n\r\n",
    ],
)
def test_the_hand_written_requests_of_health_checkers_are_answered(address, data):
    assert ask(address, data) == (200, "'web'")


@pytest.mark.parametrize("data", [b"GET /role/web\r\n", b"GET /role/web\n", b"PRI * HTTP/2.0\r\n\r\n"])
def test_a_request_that_is_not_http_1_is_refused_at_once(address, data):
    assert ask(address, data) == (400, NOT_HTTP)


@pytest.mark.parametrize(("method", "length"), [("GET", 3), ("HEAD", 3), ("OPTIONS", 0)])
def test_a_response_has_the_expected_headers(address, method, length):
    with send(address, request(f"{method} /role/a")) as connection:
        status, date, *headers = receive_all(connection).partition("\r\n\r\n")[0].split("\r\n")
    assert status == "HTTP/1.1 200 OK"
    time.strptime(date, "Date: %a, %d %b %Y %H:%M:%S GMT")
    assert headers == [
        "Content-Type: application/json",
        f"Content-Length: {length}",
        "Allow: GET, HEAD, OPTIONS",
        "Cache-Control: no-store",
        "X-Content-Type-Options: nosniff",
        "X-Test: 1",
        "Connection: close",
    ]


def test_a_request_may_arrive_in_pieces(address):
    with send(address, b"") as connection:
        for byte in request("GET /health"):
            connection.sendall(bytes([byte]))
            time.sleep(0.001)
        assert receive_all(connection).endswith("sick")


def test_a_slow_reader_gets_everything(address):
    with send(address, request("GET /big")) as connection:
        time.sleep(0.05)
        assert ask(address, request("GET /health")) == (503, "sick")
        assert len(receive_all(connection)) > 30_000_000


def test_oversized_request_headers_are_refused(address):
    for head in (request("GET /", "X: " + "x" * 9000), b"GET / HTTP/1.1\r\n" + b"X: y\r\n" * 2000):
        assert ask(address, head)[0] == 431


def test_a_new_client_replaces_the_oldest(address, monkeypatch):
    monkeypatch.setattr(server, "_MAX_CLIENTS", 2)
    line = b"GET /health HTTP/1.1\r\n"
    with send(address, line) as first, send(address, line) as second, send(address, line) as third:
        assert receive_all(first) == ""
        for client in (second, third):
            client.sendall(b"\r\n")
            assert receive_all(client).endswith("sick")


def test_idle_clients_do_not_displace_a_waiting_health_check(monkeypatch):
    monkeypatch.setattr(server, "_MAX_CLIENTS", 3)
    started, release = threading.Event(), threading.Event()
    waits = blocking_route(lambda: (started.set(), release.wait(30), HttpResponse(200, body=b"held"))[-1])
    with serving({"/waits": waits}) as address, ExitStack() as stack:
        check = stack.enter_context(send(address, request("GET /waits")))
        assert started.wait(5)
        idle = [stack.enter_context(send(address, b"GET /wai")) for _ in range(10)]
        assert receive_all(idle[7]) == ""
        release.set()
        assert receive_all(check).endswith("held")


def test_clients_leave_most_descriptors_to_the_voter(address, monkeypatch):
    monkeypatch.setattr(resource, "getrlimit", lambda _: (96, 96))
    before = len(os.listdir("/proc/self/fd"))
    with ExitStack() as stack:
        for _ in range(100):
            stack.enter_context(send(address, b"GET /hea"))
        assert ask(address, request("GET /health")) == (503, "sick")
        assert len(os.listdir("/proc/self/fd")) - before - 100 <= 8 + 1


def test_a_request_flood_is_limited_to_a_third_of_the_time(monkeypatch):
    clock = SimpleNamespace(worked_s=0.0, slept_s=0.0)

    def sleep(seconds):
        clock.slept_s += seconds

    async def work(_):
        clock.worked_s += 0.0005
        await asyncio.sleep(0)
        return HttpResponse(200)

    times = {"thread_time": lambda: clock.worked_s, "monotonic": lambda: clock.worked_s + clock.slept_s}
    replace_source(monkeypatch, sleep=sleep, **times)
    with serving({"/": work}) as address:
        for _ in range(200):
            assert ask(address, request("GET /")) == (200, "")
    assert clock.slept_s == pytest.approx(2 * clock.worked_s, rel=0.1)


def test_a_burst_of_complete_requests_replaces_no_client(address, monkeypatch):
    monkeypatch.setattr(server, "_MAX_CLIENTS", 2)
    with ExitStack() as stack:
        clients = [stack.enter_context(send(address, request("GET /health"))) for _ in range(50)]
        assert all(receive_all(client).endswith("sick") for client in clients)


def test_a_slow_client_times_out(address, monkeypatch):
    monkeypatch.setattr(server, "_CLIENT_TIMEOUT_S", 0.01)
    with send(address, b"GET / HT") as connection:
        assert receive_all(connection) == ""


def test_a_call_that_hangs_delays_neither_other_routes_nor_stop():
    started, release = threading.Event(), threading.Event()
    hangs = blocking_route(lambda: (started.set(), release.wait(30)))
    with serving(ROUTES | {"/hangs": hangs}) as address:
        waiting = send(address, request("GET /hangs"))
        assert started.wait(5)
        assert ask(address, request("GET /health")) == (503, "sick")
    with waiting:
        assert receive_all(waiting) == ""
    release.set()


@pytest.mark.slow
def test_clients_leave_no_descriptors_or_objects_behind(address):
    def usage_after(rounds):
        for _ in range(rounds):
            send(address, b"GET / HT").close()
            for path in ("/health", "/thread", "/nothing"):
                ask(address, request(f"GET {path}"))
        gc.collect()
        return len(os.listdir("/proc/self/fd")), len(gc.get_objects())

    descriptors, objects = usage_after(10)
    later_descriptors, later_objects = usage_after(200)
    assert later_descriptors <= descriptors
    assert later_objects < objects + 200


def test_an_address_that_is_in_use_is_retried(monkeypatch, caplog):
    monkeypatch.setattr(server, "_BIND_RETRY_S", 0.01)
    caplog.set_level("INFO", "polity")
    with socket.create_server(("127.0.0.1", 0)) as other, running(address := other.getsockname(), ROUTES):
        wait_for(lambda: "in use" in caplog.text, 5, "the warning")
        other.close()
        wait_for(lambda: "answering" in caplog.text, 5, "the server to listen")
        assert ask(address, request("GET /")) == (200, "home")

"""Webhooks: what is sent, what confirms a delivery, and that no change is lost while the server is down."""

import codecs
import json
import os
import runpy
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.server import HTTPServer
from pathlib import Path

import pytest

from polity_cli.errors import BadInput
from polity_cli.roles.watch import http_client
from polity_cli.roles.watch.delivery import DeliveryWorker
from polity_cli.roles.watch.http_client import retry_after_s
from polity_cli.roles.watch.outbox import Outbox, RoleChange
from polity_cli.roles.watch.sinks import DeliveryFailed, DeliveryStopped
from polity_cli.roles.watch.webhook import WebhookSink, idempotency_key, read_secret
from polity_cli.system.stop import Stop
from tests.proofs.simulator.source import replace_source
from tests.support.shapes import mismatches
from tests.support.watching import POLITY, Receiver, Request, add, change, receiver, secret_file, until


@pytest.fixture(autouse=True)
def _without_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


def sink_of(server: Receiver, folder: Path, *, timeout_s: float = 5) -> WebhookSink:
    return WebhookSink(server.url, secret_file(folder), timeout_s=timeout_s, stop=Stop())


@contextmanager
def serving(sink: WebhookSink, outbox: Outbox) -> Iterator[None]:
    stop = Stop()
    worker = DeliveryWorker(sink, outbox, stop=stop, first_retry_s=0.01, longest_retry_s=0.05)
    worker.start()
    try:
        yield
    finally:
        stop.set()
        worker.wake()
        worker.join(30)
        assert not worker.is_alive()


def test_a_change_is_sent_as_signed_json(tmp_path: Path) -> None:
    with receiver() as server:
        sink_of(server, tmp_path).deliver(change("back/up ä", 7, "n1", before=4))
    (request,) = server.requests
    body = json.loads(request.body)
    assert mismatches(body) == []
    assert (body["role"], body["term"], body["holder"], body["previous_term"]) == ("back/up ä", 7, "n1", 4)
    headers = request.headers
    assert headers["Content-Type"] == "application/json"
    assert headers["Idempotency-Key"] == f"{POLITY}/back%2Fup%20%C3%A4/7"
    assert abs(int(headers["X-Polity-Timestamp"]) - time.time()) < 60
    assert headers["X-Polity-Signature"] == request.signature()


def test_the_sample_receiver_accepts_each_signed_change_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    secret = secret_file(tmp_path)
    monkeypatch.chdir(tmp_path)
    sample = runpy.run_path(str(Path(__file__).parents[3] / "docs" / "samples" / "webhook.py"))
    with HTTPServer(("127.0.0.1", 0), sample["Hook"]) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        sink = WebhookSink(f"http://127.0.0.1:{server.server_port}", secret, timeout_s=5, stop=Stop())
        sink.deliver(change())
        sink.deliver(change())
        Path(secret).write_text("another secret that is long enough")
        with pytest.raises(DeliveryFailed, match="401"):
            sink.deliver(change(term=3))
        server.shutdown()
    assert capsys.readouterr().out == f"{idempotency_key(change())} n1\n"


def test_each_try_has_the_same_body_and_key_and_a_new_time_stamp(tmp_path: Path, monkeypatch) -> None:
    now = [1_789_000_000.9]
    replace_source(monkeypatch, time=lambda: now[0])
    with receiver() as server:
        sink = WebhookSink(server.url, secret_file(tmp_path), timeout_s=5, stop=Stop())
        sink.deliver(change())
        now[0] += 100
        sink.deliver(change())
    first, second = server.requests
    assert first.body == second.body
    assert server.keys == [idempotency_key(change())] * 2
    assert [r.headers["X-Polity-Timestamp"] for r in server.requests] == ["1789000000", "1789000100"]
    assert first.headers["X-Polity-Signature"] != second.headers["X-Polity-Signature"]


@pytest.mark.parametrize("code", [200, 201, 202, 204])
def test_any_2xx_confirms_the_delivery(tmp_path: Path, code: int) -> None:
    with receiver(lambda request: code) as server:
        sink_of(server, tmp_path).deliver(change())


@pytest.mark.parametrize("code", [301, 302, 303, 307, 400, 401, 404, 408, 410, 425, 429, 500, 502, 503])
def test_a_non_2xx_answer_does_not_confirm_the_delivery(tmp_path: Path, code: int) -> None:
    with receiver(lambda request: code) as server, pytest.raises(DeliveryFailed, match=str(code)) as caught:
        sink_of(server, tmp_path).deliver(change())
    assert len(server.requests) == 1, "a redirection was followed"
    assert ("rejected" in str(caught.value)) == (code in (400, 401, 404, 410))
    assert "hidden" not in str(caught.value), "the URL may contain a secret"


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        ("120", 120),
        ("Thu, 10 Sep 2026 00:27:10 GMT", 30),
        ("Thu, 10 Sep 2020 00:00:00 GMT", 0),
        ("", 0),
        ("soon", 0),
        ("-5", 0),
        ("1.5", 0),
    ],
)
def test_retry_after_is_a_number_or_a_date(header: str, expected: float) -> None:
    assert retry_after_s(header, 1_789_000_000) == expected


@pytest.mark.parametrize("code", ["429", "404"])
def test_the_pause_that_the_receiver_asks_for_is_passed_on(tmp_path: Path, code: str) -> None:
    def answer(connection: socket.socket) -> None:
        connection.sendall(f"HTTP/1.1 {code} No\r\nRetry-After: 90\r\nContent-Length: 0\r\n\r\n".encode())

    with answering(answer) as url, pytest.raises(DeliveryFailed, match=code) as caught:
        WebhookSink(url, secret_file(tmp_path), timeout_s=5, stop=Stop()).deliver(change())
    assert caught.value.pause_s == 90


def test_without_an_answer_in_time_the_delivery_failed(tmp_path: Path) -> None:
    released = threading.Event()

    def hang(request: Request) -> int:
        released.wait(20)
        return 204

    with receiver(hang) as server:
        with pytest.raises(DeliveryFailed, match="no answer"):
            sink_of(server, tmp_path, timeout_s=0.2).deliver(change())
        released.set()
        # A slow answer within the limit counts.
        sink_of(server, tmp_path).deliver(change())
    with pytest.raises(DeliveryFailed, match="refused") as caught:
        sink_of(server, tmp_path).deliver(change())
    assert "hidden" not in str(caught.value)


@contextmanager
def answering(answer: Callable[[socket.socket], None]) -> Iterator[str]:
    """Start a raw server whose `answer` gets each connection; yield its URL."""

    def serve() -> None:
        while True:
            try:
                connection, _ = listening.accept()
            except OSError:
                return
            with connection, suppress(OSError):
                connection.recv(65536)
                answer(connection)

    with socket.create_server(("127.0.0.1", 0)) as listening:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        try:
            yield f"http://127.0.0.1:{listening.getsockname()[1]}/"
        finally:
            listening.shutdown(socket.SHUT_RDWR)
            thread.join(30)


def plain_sink(url: str, folder: Path, timeout_s: float = 5) -> WebhookSink:
    return WebhookSink(url, secret_file(folder), timeout_s=timeout_s, stop=Stop())


def test_an_invalid_answer_does_not_confirm_the_delivery(tmp_path: Path) -> None:
    with (
        answering(lambda caller: caller.sendall(b"SSH-2.0-nonsense\r\n\r\n")) as url,
        pytest.raises(DeliveryFailed),
    ):
        plain_sink(url, tmp_path).deliver(change())


def test_a_long_answer_is_not_read(tmp_path: Path) -> None:
    over = threading.Event()

    def answer(caller: socket.socket) -> None:
        caller.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000000\r\n\r\nx")
        over.wait(20)

    with answering(answer) as url:
        plain_sink(url, tmp_path).deliver(change())
        over.set()


def test_an_answer_that_arrives_byte_by_byte_times_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http_client, "CONNECT_TIMEOUT_S", 0.2)
    over = threading.Event()

    def drip(caller: socket.socket) -> None:
        caller.sendall(b"HTTP/1.1 200 OK\r\nX-Slow: ")
        while not over.wait(0.05):
            caller.sendall(b"x")

    with answering(drip) as url:
        sink = plain_sink(url, tmp_path, timeout_s=0.3)
        with pytest.raises(DeliveryFailed, match=r"no answer for 0\.3 s"):
            sink.deliver(change())
        over.set()


def test_the_number_of_hanging_requests_is_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    released = threading.Event()
    sink = plain_sink("http://127.0.0.1:1/", tmp_path, timeout_s=0.01)
    monkeypatch.setattr(http_client, "CONNECT_TIMEOUT_S", 0.01)
    started: list[int] = []

    def hang(change: RoleChange) -> http_client.HttpAnswer:
        started.append(1)
        released.wait(20)
        return http_client.HttpAnswer(204, 0, b"")

    monkeypatch.setattr(sink, "_post", hang)
    for _ in range(4):
        with pytest.raises(DeliveryFailed, match="no answer"):
            sink.deliver(change())
    with pytest.raises(DeliveryFailed, match="4 earlier requests"):
        sink.deliver(change())
    assert len(started) == 4
    released.set()

    def is_delivered() -> bool:
        with suppress(DeliveryFailed):
            sink.deliver(change())
            return True
        return False

    until(is_delivered, "the hanging requests to end")


def test_stopping_the_watcher_ends_the_wait_for_an_answer(tmp_path: Path) -> None:
    released, stop = threading.Event(), Stop()

    def hang(request: Request) -> int:
        stop.set()
        released.wait(20)
        return 204

    with receiver(hang) as server:
        sink = WebhookSink(server.url, secret_file(tmp_path), timeout_s=20, stop=stop)
        with pytest.raises(DeliveryStopped):
            sink.deliver(change())
        released.set()


def test_failed_deliveries_are_repeated_in_order(tmp_path: Path, caplog) -> None:
    codes = iter([500, 503, 429, 404, 200, 500])
    outbox = Outbox(None, ("webhook",))
    with receiver(lambda request: next(codes, 204)) as server:
        with serving(sink_of(server, tmp_path), outbox):
            for term in (1, 2, 3):
                add(outbox, "backup", term)
            until(lambda: outbox.delivered("webhook") == {"backup": 3}, "all of them")
        terms = [json.loads(request.body)["term"] for request in server.requests]
    assert terms == [1, 1, 1, 1, 1, 2, 2, 3]
    assert any("not delivered yet" in line for line in caplog.messages)


def test_no_change_is_lost_while_the_server_is_down_and_the_watcher_restarts(tmp_path: Path, caplog) -> None:
    path = str(tmp_path / "state")
    with receiver() as server:
        pass  # the port is closed now
    outbox = Outbox(path, ("webhook",))
    with serving(sink_of(server, tmp_path), outbox):
        for term in (1, 2):
            add(outbox, "backup", term)
        until(lambda: caplog.messages, "an error")
    outbox.close()
    with receiver() as another:
        outbox = Outbox(path, ("webhook",))
        with serving(sink_of(another, tmp_path), outbox):
            add(outbox, "backup", 3)
            until(lambda: outbox.delivered("webhook") == {"backup": 3}, "all of them")
        assert another.keys == [f"{POLITY}/backup/{term}" for term in (1, 2, 3)]


def test_after_a_lost_answer_the_change_is_sent_again_with_the_same_key(tmp_path: Path) -> None:
    outbox = Outbox(None, ("webhook",))
    came, again = threading.Event(), threading.Event()

    def answer(request: Request) -> int:
        if came.is_set():
            again.set()
        came.set()
        again.wait(20)  # longer than the sink waits
        return 204

    with receiver(answer) as server:
        with serving(sink_of(server, tmp_path, timeout_s=0.2), outbox):
            add(outbox, "backup", 1)
            until(lambda: outbox.delivered("webhook") == {"backup": 1}, "it")
        assert server.keys == [f"{POLITY}/backup/1"] * 2


# The secret.


def test_the_secret_can_be_replaced_at_any_time(tmp_path: Path) -> None:
    with receiver() as server:
        sink = sink_of(server, tmp_path)
        sink.deliver(change())
        (tmp_path / "secret").unlink()
        with pytest.raises(DeliveryFailed, match="cannot read"):
            sink.deliver(change())
        (tmp_path / "secret").write_text("another secret of some length")
        sink.deliver(change())
    signed = server.requests[1].signature("another secret of some length")
    assert server.requests[1].headers["X-Polity-Signature"] == signed


@pytest.mark.parametrize("secret", [b'"0123456789abcdef"', bytes(range(128, 160))])
@pytest.mark.parametrize(("before", "after"), [(b"", b"\n"), (codecs.BOM_UTF8, b"\r\n")])
def test_the_secret_is_the_files_content(tmp_path: Path, secret: bytes, before: bytes, after: bytes) -> None:
    (tmp_path / "secret").write_bytes(before + secret + after)
    assert read_secret(str(tmp_path / "secret")) == secret


def test_an_endless_secret_is_refused() -> None:
    with pytest.raises(BadInput, match="larger than 1 MiB"):
        read_secret("/dev/zero")


def test_a_rejected_change_is_posted_once(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text('"0123456789abcdef"')
    with receiver(lambda request: 401) as server, pytest.raises(DeliveryFailed, match="401"):
        WebhookSink(server.url, str(tmp_path / "secret"), timeout_s=5, stop=Stop()).deliver(change())
    assert len(server.requests) == 1


@pytest.mark.parametrize(
    ("text", "message"), [(None, "cannot read"), ("", "0 bytes"), ("short\n", "5 bytes")]
)
def test_a_missing_or_short_secret_is_an_error(tmp_path: Path, text: str | None, message: str) -> None:
    path = tmp_path / "secret"
    if text is not None:
        path.write_text(text)
    with pytest.raises(BadInput, match=message) as caught:
        read_secret(str(path))
    assert "openssl rand" in caught.value.hint

"""For tests of watchers: changes, a sink that fails on demand, and a webhook server."""

import hmac
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from ssl import SSLContext

from polity_cli.devcluster import wait_for
from polity_cli.roles.watch.outbox import Outbox, RoleChange
from polity_cli.roles.watch.sinks import DeliveryFailed
from tests.proofs.simulator import voter_lists

POLITY = voter_lists.POLITY.hex()
SECRET = "0123456789abcdef0123456789abcdef"


def change(role: str = "backup", term: int = 1, holder: str | None = "n1", before: int = 0) -> RoleChange:
    return RoleChange(POLITY, role, term, holder, before, "2026-01-31T12:00:00.000Z", "n9")


def add(outbox: Outbox, role: str, term: int, *, cluster_id: str = POLITY) -> bool:
    """Add a tenure to the outbox: n1 holds odd terms, and even ones are vacant."""
    holder = "n1" if term % 2 else None
    return outbox.add(cluster_id, role, term, holder, seen="2026-01-31T12:00:00.000Z", node="n9")


def until(condition: Callable[[], object], what: str, timeout_s: float = 30) -> None:
    wait_for(lambda: bool(condition()), timeout_s, what)


@dataclass
class FakeSink:
    """Records deliveries. `fails` returns whether an attempt (role, term, its number) fails."""

    name: str = "fake"
    fails: Callable[[str, int, int], bool] = lambda role, term, attempt: False
    delivered: list[tuple[str, int]] = field(default_factory=list)
    tried: list[tuple[str, int]] = field(default_factory=list)

    def deliver(self, change: RoleChange) -> None:
        key = (change.role, change.term)
        self.tried.append(key)
        if self.fails(*key, self.tried.count(key)):
            raise DeliveryFailed("as the test wants")
        self.delivered.append(key)


@dataclass(frozen=True)
class Request:
    path: str
    headers: dict[str, str]
    body: bytes

    def signature(self, secret: str = SECRET) -> str:
        """The right signature, computed without the code under test."""
        signed = f"{self.headers['X-Polity-Timestamp']}.".encode() + self.body
        return f"sha256={hmac.new(secret.encode(), signed, 'sha256').hexdigest()}"


@dataclass
class Receiver:
    """A server on loopback. `answer` returns the status code for each request, and may wait."""

    answer: Callable[[Request], int] = lambda request: 204
    requests: list[Request] = field(default_factory=list)
    port: int = 0

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/hook?token=hidden"

    @property
    def keys(self) -> list[str]:
        return [request.headers["Idempotency-Key"] for request in self.requests]


@contextmanager
def receiver(
    answer: Callable[[Request], int] = lambda request: 204,
    *,
    body: bytes = b"",
    tls: SSLContext | None = None,
) -> Iterator[Receiver]:
    server = Receiver(answer)

    class Handler(BaseHTTPRequestHandler):
        def _respond(self) -> None:
            length = int(self.headers.get("Content-Length", 0))
            request = Request(self.path, dict(self.headers), self.rfile.read(length))
            server.requests.append(request)
            code = server.answer(request)
            self.send_response(code)
            if 300 <= code < 400:
                self.send_header("Location", "/elsewhere")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET = _respond

        def log_message(self, *args: object) -> None:
            pass

    http = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    http.daemon_threads = True
    if tls:
        http.socket = tls.wrap_socket(http.socket, server_side=True)
    server.port = http.server_address[1]
    thread = threading.Thread(target=http.serve_forever, args=(0.1,), daemon=True)
    thread.start()
    try:
        yield server
    finally:
        http.shutdown()
        http.server_close()


def secret_file(folder: Path) -> str:
    path = folder / "secret"
    path.write_text(f"{SECRET}\n")
    return str(path)

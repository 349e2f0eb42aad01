"""A small HTTP server in a thread of its own, which only answers GET, HEAD and OPTIONS.

    routes = {"/health": health, "/role/": role}     # each a function (str) -> Response
    server = Server("127.0.0.1", 7380, routes)
    threading.Thread(target=server.run).start()
    server.stop()

A route that ends with a slash gets the rest of the path, decoded: `/role/a%20b` calls `role("a b")`. Any
other route matches only this path, and its function gets "". Queries (`?...`) are ignored. The
functions run in the server's thread, one by one, so each returns within a millisecond and never waits: not
for the voters, the disk or a lock that is held for long. Another thread collects what they tell. If a client
has to wait for that thread, the function returns a `Future` of the response.

HEAD and OPTIONS have the status and headers of GET, without its body. A function that raises an error is
answered by 500 and logged.

Load balancers ask the same again and again, each time by a new connection. Three things make that cheap:

- A connection ends with its first response.
- The same request gets the same response for REPEAT_S.
- Waking the server up takes more time than an answer. So a busy server rests, and then answers all clients
  that have come meanwhile.
"""

import select
import socket
import threading
import time
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import closing, suppress
from http import HTTPStatus
from typing import NamedTuple

from polity_cli.http.future import Future
from polity_cli.http.request import METHODS, BadRequest, Request, parse
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger, should_log

Route = Callable[[str], "Response | Future[Response]"]

REPEAT_S = 0.1
"""A response may be sent for so long after the function has returned it."""
_MAX_REPEATED = 100
_MAX_REPEATED_BYTES = 4096
"""A new connection takes that much at once."""
_AND_END = int(socket.MSG_DONTWAIT | socket.MSG_MORE)
"""Has the kernel send a response and the end of the connection in one packet."""
_MAX_HEAD = 8192
_MAX_WAITING = 256
"""Beyond them, a new client replaces the oldest one that is not answered yet."""
_LONGEST_S = 60.0
"""The longest time for a request and its response."""
_TICK_S = 1.0
_RETRY_S = 5.0
"""How often to try again if the address is taken."""
_SHARE = 0.02
"""The share of a core that the server may use. Above it, the server rests after each step, for _REST_S at
most."""
_REST_S = 0.05
_SAVED_S = 0.1
"""How much rest an idle server saves up. It answers the next clients without a rest until that is used."""


class Response(NamedTuple):
    """`headers` are added to those that every response has."""

    status: int
    content_type: str = "text/plain; charset=utf-8"
    body: bytes = b""
    headers: tuple[tuple[str, str], ...] = ()


class _Client(NamedTuple):
    """`talk` yields what it has to wait for: an event of epoll, or a response."""

    connection: socket.socket
    talk: Iterator[int | Future[Response]]
    begun_s: float


class Server:
    """Call `run` in a thread of its own, and `stop` in any other."""

    def __init__(
        self,
        host: str,
        port: int,
        routes: Mapping[str, Route],
    ) -> None:
        self._address = (host, port)
        self._routes = routes
        self._errors = 0
        self._stopping = threading.Event()
        self._poll = select.epoll()
        self._waiting: dict[int, _Client] = {}
        """Clients that could not be answered at once, by file descriptor. The oldest comes first."""
        self._repeated: dict[bytes, bytes] = {}
        """Responses by request."""
        self._repeated_until_s = 0.0

    def run(self) -> None:
        """Serve until `stop` is called. If the address is taken, log that and try again."""
        failures = 0
        with closing(self._poll):
            while not self._stopping.is_set():
                try:
                    listener = _listen(*self._address)
                except OSError as error:
                    failures += 1
                    if should_log(failures):
                        place = _place(*self._address)
                        logger.warning(
                            f"cannot answer HTTP at {place}, trying again: {error.strerror or error}"
                        )
                    self._stopping.wait(_RETRY_S)
                    continue
                with closing(listener):
                    logger.warning(f"answering HTTP at http://{_place(*listener.getsockname()[:2])}/")
                    self._serve(listener)

    def stop(self) -> None:
        """End all connections within a second. Does not wait for that."""
        self._stopping.set()

    def _serve(self, listener: socket.socket) -> None:
        self._poll.register(listener, select.EPOLLIN)
        rests_until_s, used_s = 0.0, time.thread_time()
        while not self._stopping.is_set():
            for file, event in self._poll.poll(_TICK_S):
                if file == listener.fileno():
                    self._accept(listener)
                elif client := self._waiting.get(file):
                    if event & select.EPOLLHUP:
                        self._end(client)
                    else:
                        self._go_on(client)
            now_s = time.monotonic()
            while self._waiting and self._oldest().begun_s < now_s - _LONGEST_S:
                self._end(self._oldest())
            before_s, used_s = used_s, time.thread_time()
            rests_until_s = max(rests_until_s, now_s - _SAVED_S) + (used_s - before_s) / _SHARE
            rests_until_s = min(rests_until_s, now_s + _REST_S)
            if rests_until_s > now_s:
                time.sleep(rests_until_s - now_s)
        while self._waiting:
            self._end(self._oldest())

    def _accept(self, listener: socket.socket) -> None:
        """Take the clients that have come. Most of them get their response at once."""
        for _ in range(_MAX_WAITING):
            try:
                # `accept` makes two enums for each client, in a tenth of the time of a check.
                file, _ = listener._accept()  # type: ignore[attr-defined]
                connection = socket.socket(listener.family, listener.type, 0, file)
            except BlockingIOError:
                return
            except OSError:
                time.sleep(0.1)  # too many files are open, and the kernel goes on reporting this client
                return
            head = self._repeat(connection)
            if head is not None:
                self._go_on(_Client(connection, self._talk(connection, head), time.monotonic()))

    def _repeat(self, connection: socket.socket) -> bytes | None:
        """Answer a client if another one has just asked the same. Otherwise return what it has sent."""
        try:
            head = connection.recv(_MAX_HEAD, socket.MSG_DONTWAIT)
            answer = self._repeated.get(head)
            if answer is None or boottime_s() >= self._repeated_until_s:
                return head
            connection.send(answer, _AND_END)
        except BlockingIOError:
            return b""
        except OSError:
            pass  # the client has gone
        connection.close()
        return None

    def _go_on(self, client: _Client) -> None:
        """Talk with a client until that has to wait, or ends."""
        wanted = None
        with suppress(OSError):  # the client has gone
            wanted = next(client.talk, None)
        if wanted is None:
            self._end(client)
            return
        file, event = client.connection.fileno(), 0 if isinstance(wanted, Future) else wanted
        if file in self._waiting:
            self._poll.modify(file, event)
        else:
            if len(self._waiting) >= _MAX_WAITING:
                self._end(self._oldest())
            self._waiting[file] = client
            self._poll.register(file, event)
        if isinstance(wanted, Future):
            wanted.add_done_callback(lambda _: self._wake(client))

    def _wake(self, client: _Client) -> None:
        """Go on with a client whose response is there. For any thread."""
        with suppress(OSError, ValueError):  # it has ended meanwhile
            self._poll.modify(client.connection, select.EPOLLOUT)

    def _oldest(self) -> _Client:
        return next(iter(self._waiting.values()))

    def _end(self, client: _Client) -> None:
        self._waiting.pop(client.connection.fileno(), None)
        client.connection.close()

    def _talk(self, connection: socket.socket, head: bytes) -> Iterator[int | Future[Response]]:
        """Take a request that begins with `head`, and answer it."""
        while b"\r\n\r\n" not in head and len(head) <= _MAX_HEAD:
            try:
                data = connection.recv(_MAX_HEAD, socket.MSG_DONTWAIT)
            except BlockingIOError:
                yield select.EPOLLIN
                continue
            if not data:
                return
            head += data
        answer = yield from self._answer(head)
        while answer:
            try:
                answer = answer[connection.send(answer, socket.MSG_DONTWAIT) :]
            except BlockingIOError:
                yield select.EPOLLOUT

    def _answer(self, head: bytes) -> Generator[Future[Response], None, bytes]:
        """Return the response to a request. Yield it as long as another thread prepares it."""
        method = "GET"
        try:
            if len(head) > _MAX_HEAD:
                raise BadRequest(431, f"the head of a request may have {_MAX_HEAD} bytes")
            request = parse(head)
            method = request.method
            called_s, is_late = boottime_s(), False
            response = self._call_route(request)
            if isinstance(response, Future):
                while not response.done():
                    is_late = True
                    yield response
                response = response.result()
            answer = _encoded(response, method)
            if not is_late:
                self._keep(head, answer, called_s)
            return answer
        except BadRequest as error:
            return _encoded(Response(error.status, body=f"{error}\n".encode()), method)
        except Exception as error:  # noqa: BLE001 - a bug in one answer must not end the others
            self._errors += 1
            if should_log(self._errors):
                logger.warning(f"cannot answer {head[:80]!r}: {type(error).__name__}: {error}")
            return _encoded(Response(500, body=b"polity has failed; its log says why\n"), method)

    def _keep(self, head: bytes, answer: bytes, called_s: float) -> None:
        """Keep the response to a request for the next clients. Its route was called at `called_s`."""
        if called_s >= self._repeated_until_s:
            self._repeated.clear()
            self._repeated_until_s = called_s + REPEAT_S
        if len(self._repeated) < _MAX_REPEATED and len(answer) <= _MAX_REPEATED_BYTES:
            self._repeated[head] = answer

    def _call_route(self, request: Request) -> Response | Future[Response]:
        if request.path in self._routes:
            return self._routes[request.path]("")
        if request.folder in self._routes:
            return self._routes[request.folder](request.name)
        raise BadRequest(404, "there is nothing here")


def _listen(host: str, port: int) -> socket.socket:
    """Listen at an address. Raises OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    both = host == "::" and socket.has_dualstack_ipv6()
    server = socket.create_server((host, port), family=family, backlog=_MAX_WAITING, dualstack_ipv6=both)
    listener = socket.socket(family, socket.SOCK_STREAM, 0, server.detach())
    listener.setblocking(False)
    # The kernel reports a client once it has sent something, so most requests are there at once.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
    return listener


def _place(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _encoded(response: Response, method: str) -> bytes:
    lines = [
        f"HTTP/1.1 {response.status} {HTTPStatus(response.status).phrase}",
        time.strftime("Date: %a, %d %b %Y %H:%M:%S GMT", time.gmtime()),
        f"Content-Type: {response.content_type}",
        f"Content-Length: {0 if method == 'OPTIONS' else len(response.body)}",
        f"Allow: {', '.join(METHODS)}",
        "Cache-Control: no-store",
        "X-Content-Type-Options: nosniff",
        *(f"{name}: {value}" for name, value in response.headers),
        "Connection: close",
    ]
    body = response.body if method == "GET" else b""
    return "\r\n".join(lines).encode("latin-1") + b"\r\n\r\n" + body

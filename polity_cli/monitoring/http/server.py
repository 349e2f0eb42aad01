"""A small HTTP server for GET, HEAD and OPTIONS: h11 on an asyncio event loop.

    routes = {"/health": health, "/role/": role}     # each an `async def route(name: str) -> HttpResponse`
    await Server("127.0.0.1", 7380, routes).serve()

A route that ends with a slash receives the rest of the path, decoded: `/role/a%20b` calls `role("a b")`. Any
other route matches only its own path, and receives "". Query strings are ignored, and only `check` sees the
headers: it gets the route's path and the head of each request, and may raise BadRequest.

Routes run on the event loop, so they must not wait for the disk or the voters: a `Worker` does that. The
server sends a response as soon as its route returns, without yielding to the loop in between, and then closes
the connection. HEAD and OPTIONS get the status and headers of GET, without the body; for OPTIONS,
Content-Length is 0.
"""

import asyncio
import re
import resource
import socket
import string
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from itertools import count
from typing import NamedTuple
from urllib.parse import quote_from_bytes, unquote, urlsplit

import h11

from polity_cli.core.transport.exchange.listener import accept, listen_tcp
from polity_cli.serf.connection import format_address
from polity_cli.system.clock import monotonic, sleep, thread_time, time
from polity_cli.system.log import logger, occurrence

_METHODS = ("GET", "HEAD", "OPTIONS")
_MAX_HEAD_BYTES = 8192
_MAX_CLIENTS = 256
_MIN_CLIENTS = 4
_RESERVED_DESCRIPTORS = 64
"""The file descriptors reserved for the agent itself. Clients may use a quarter of the rest."""
_BACKLOG = 1024
_CPU_SLICE_S = 0.002
"""How much processor time passes between checks of the CPU share.

It is short compared with the duration of a vote, and long enough that the server seldom has to sleep.
"""
_MAX_CPU_SHARE = 1 / 3
"""After each _CPU_SLICE_S of processor time the server sleeps if it has used more than this share of a core.
The voter runs in the same interpreter."""
_CLIENT_TIMEOUT_S = 60.0
"""The time limit for a request and its response together."""
_BIND_RETRY_S = 5.0
"""The address may appear a few seconds after boot, or the process that is using it may exit."""


class HttpResponse(NamedTuple):
    """The result of a route. `headers` are sent in addition to the headers that every response has."""

    status: int
    content_type: str = "text/plain; charset=utf-8"
    body: bytes = b""
    headers: tuple[tuple[str, str], ...] = ()


type Route = Callable[[str], Awaitable[HttpResponse]]


class BadRequest(Exception):
    """Rejects a request with this status, and with `reason` as the body."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class Server:
    """The HTTP server. It sleeps to limit its CPU use, so it must not share the voter's event loop."""

    def __init__(
        self,
        host: str,
        port: int,
        routes: Mapping[str, Route],
        check: Callable[[str, bytes], None] = lambda route, head: None,
    ) -> None:
        self.listen_error: OSError | None = None
        """Why the latest attempt to listen has failed, if it has."""
        self._check = check
        self._address = (host, port)
        self._routes = routes
        self._route_failures = count(1)
        self._clients: dict[asyncio.Task[None], Route | None] = {}
        """The open connections, oldest first, each with the route that it waits for."""
        self._throttled_s = self._throttled_cpu_s = 0.0

    async def serve(self) -> None:
        """Serve until cancelled. While the address is unavailable, log the error and retry."""
        for failures in count(1):
            try:
                listener = listen_tcp(*self._address, _BACKLOG)
            except OSError as error:
                self.listen_error = error
                logger.warning(
                    "cannot listen for HTTP at %s, trying again: %s",
                    format_address(*self._address),
                    error.strerror or error,
                    extra=occurrence(failures),
                )
                await asyncio.sleep(_BIND_RETRY_S)
                continue
            self.listen_error = None
            with listener:
                logger.info("answering HTTP at http://%s/", format_address(*listener.getsockname()[:2]))
                await self._accept_clients(listener)

    async def _accept_clients(self, listener: socket.socket) -> None:
        # The kernel delays the accept until data arrives. So most clients are answered at once, and never
        # count towards _MAX_CLIENTS.
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
        while True:
            connection, _ = await accept(listener)
            client = asyncio.create_task(self._serve_client(connection))
            self._clients[client] = None
            await asyncio.sleep(0)  # a client that can be served immediately should not evict another
            if len(self._clients) > _max_clients():
                await self._drop_client()

    async def _drop_client(self) -> None:
        """Drop the oldest client of the most common kind, so that idle ones cannot evict pending checks."""
        ((kind, _),) = Counter(self._clients.values()).most_common(1)
        client = next(client for client, route in self._clients.items() if route == kind)
        client.cancel()
        await asyncio.wait([client])

    async def _serve_client(self, connection: socket.socket) -> None:
        client = asyncio.current_task()
        assert client is not None
        try:
            with connection, suppress(OSError, EOFError):  # the client has disconnected or timed out
                async with asyncio.timeout(_CLIENT_TIMEOUT_S):
                    response = await self._respond(client, await self._read_head(connection))
                    self._clients[client] = None
                    await asyncio.get_running_loop().sock_sendall(connection, response)
        finally:
            del self._clients[client]

    async def _read_head(self, connection: socket.socket) -> bytes:
        """Read until the request line and headers are complete, or too long. Raises EOFError and OSError."""
        head = b""
        while not _is_complete(head) and len(head) <= _MAX_HEAD_BYTES:
            self._throttle()
            data = await asyncio.get_running_loop().sock_recv(connection, _MAX_HEAD_BYTES)
            if not data:
                raise EOFError
            head += data
        return head

    def _throttle(self) -> None:
        """Block the whole loop for as long as it takes to keep this thread to _MAX_CPU_SHARE."""
        used_s = thread_time() - self._throttled_cpu_s
        if used_s >= _CPU_SLICE_S:
            # Capped, because one long step, such as a large response, must not delay the checks after it.
            due_s = self._throttled_s + min(used_s, 2 * _CPU_SLICE_S) / _MAX_CPU_SHARE
            if (sleep_s := due_s - monotonic()) > 0:
                sleep(sleep_s)
            self._throttled_s, self._throttled_cpu_s = monotonic(), thread_time()

    async def _respond(self, client: asyncio.Task[None], head: bytes) -> bytes:
        """Return the encoded response to a request."""
        method = "GET"
        try:
            if len(head) > _MAX_HEAD_BYTES:
                raise BadRequest(431, f"the request headers exceed {_MAX_HEAD_BYTES} bytes")
            request = _parse(head.partition(b"\n")[0])
            method = request.method.decode()
            route, name = self._find_route(request, head)
            self._clients[client] = route
            response = await route(name)
        except BadRequest as error:
            response = HttpResponse(error.status, body=f"{error}\n".encode())
        except Exception:  # noqa: BLE001 - a bug in a route is answered with 500
            logger.exception("cannot answer %r", head[:80], extra=occurrence(next(self._route_failures)))
            response = HttpResponse(500, body=b"internal error; see the log of `polity agent`\n")
        return _encode(response, method)

    def _find_route(self, request: h11.Request, head: bytes) -> tuple[Route, str]:
        """Return the route for a request, and the route's argument. Raises BadRequest."""
        method = request.method.decode()
        if method not in _METHODS:
            raise BadRequest(405, f"{method} is not allowed; use one of {', '.join(_METHODS)}")
        first, slash, rest = _path(request.target.decode())[1:].partition("/")
        try:
            name = unquote(rest, errors="strict")
        except UnicodeDecodeError:
            raise BadRequest(400, "the path is not valid UTF-8") from None
        route = self._routes.get(f"/{first}{slash}")
        if route is None:
            raise BadRequest(404, "not found")
        self._check(f"/{first}{slash}", head)
        return route, name


def _max_clients() -> int:
    """Return how many connections may be open, so that the voter never runs out of descriptors."""
    available = resource.getrlimit(resource.RLIMIT_NOFILE)[0] - _RESERVED_DESCRIPTORS
    return min(_MAX_CLIENTS, max(_MIN_CLIENTS, available // 4))


def _is_complete(head: bytes) -> bool:
    """Return whether the headers are complete.

    They end with a blank line. A request line without a version (HTTP/0.9) has no headers.
    """
    request_line, newline, _ = head.partition(b"\n")
    return b"\n\r\n" in head or b"\n\n" in head or (bool(newline) and b" HTTP/" not in request_line)


@lru_cache(maxsize=64)  # health checks repeat the same request, and h11 accounts for much of their cost
def _parse(request_line: bytes) -> h11.Request:
    """Parse the request line. Raises BadRequest.

    Health checkers send hand-written requests that h11 would reject: no Host header, malformed headers, raw
    UTF-8 in the path. No route needs a header, so h11 gets the request line alone, percent-encoded, and as
    HTTP/1.0, which requires no Host.
    """
    line = quote_from_bytes(request_line, safe=string.punctuation + " ")
    line, is_http_1 = re.subn(r" HTTP/1\.\S*$", " HTTP/1.0", line)
    if is_http_1:
        http = h11.Connection(h11.SERVER)
        http.receive_data(f"{line}\r\n\r\n".encode())
        with suppress(h11.RemoteProtocolError):
            if isinstance(request := http.next_event(), h11.Request):
                return request
    raise BadRequest(400, "invalid HTTP/1.1 request line")


def _path(target: str) -> str:
    """Return the path of a request target, without the query string. Raises BadRequest."""
    if target.lower().startswith(("http://", "https://")):  # the absolute form, as sent to proxies
        try:
            return urlsplit(target).path
        except ValueError:
            raise BadRequest(400, "invalid URL") from None
    return target.partition("?")[0]


def _encode(response: HttpResponse, method: str) -> bytes:
    length = 0 if method == "OPTIONS" else len(response.body)
    before, after = _encode_head(response.status, response.content_type, length, response.headers)
    head = before + _date(int(time())) + after
    return head if method in ("HEAD", "OPTIONS") else head + response.body


@lru_cache(maxsize=1)
def _date(unix_s: int) -> bytes:
    return formatdate(unix_s, usegmt=True).encode()


@lru_cache(maxsize=64)
def _encode_head(
    status: int, content_type: str, length: int, more: tuple[tuple[str, str], ...]
) -> tuple[bytes, bytes]:
    """Return the head of a response before and after the value of its Date header."""
    headers = [
        ("Date", "?"),
        ("Content-Type", content_type),
        ("Content-Length", str(length)),
        ("Allow", ", ".join(_METHODS)),
        ("Cache-Control", "no-store"),
        ("X-Content-Type-Options", "nosniff"),
        *more,
        ("Connection", "close"),
    ]
    response = h11.Response(status_code=status, reason=HTTPStatus(status).phrase, headers=headers)
    before, _, after = h11.Connection(h11.SERVER).send(response).partition(b"?")
    return before, after

"""Multiplexes requests, replies and streams over one connection to a Serf agent.

Each request has a number, `Seq`, which is never reused on a connection. An answer is a header with the same
`Seq`, and sometimes a body. The header does not say whether a body follows; that depends on the command:

    a body unless there is an error          members, members-filtered, stats, get-coordinate
    always a body                            join, install-key, use-key, remove-key, list-keys
    later, any number of headers with bodies stream, monitor, query
    never a body                             all others

Errors that the agent sends before it reads the command (`_BARE_ERRORS`) never have a body.

Some headers have a `Seq` that no call or stream owns:

- the answer to a call that has timed out;
- the remaining records of a stopped stream;
- the second refusal from an agent that requires a token. The agent refuses a request without reading its
  body, then mistakes the body for another request and refuses again under the same `Seq`.

The connection drops such a header. It also drops the next value unless that value is a header too; no body
looks like a header.

There is no reader thread. One of the waiting callers reads the socket and dispatches each value to its owner.
The other callers wait, and one of them takes over when the reader returns. So the socket is not read while no
caller waits. Records for other streams are buffered, up to a limit.

Deadlines use the monotonic clock. The connection stays usable after a call times out. It is lost after a
partly sent request, at end of file, and after any data that is not Serf's RPC.
"""

import math
import os
import select
import shlex
import socket
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from typing import override

from polity_cli.errors import (
    BadInput,
    SerfAuthError,
    SerfError,
    SerfProtocolError,
    SerfRequestError,
    SerfTimeout,
    SerfUnreachable,
)
from polity_cli.hints import option_or_variable
from polity_cli.serf.codec import Decoder, check_text, encode, parse_header
from polity_cli.serf.listener import check_listener
from polity_cli.system.clock import monotonic
from polity_cli.system.greenlets import refuse_eventlet
from polity_cli.system.host_port import split_port
from polity_cli.system.waits import waiting_for

_KEEPALIVE_S = 30
"""A firewall in front of Serf may forget a connection that has been idle for 90 s."""
_KEY_COMMANDS = ("install-key", "use-key", "remove-key", "list-keys")
_BODY_WITH_ERROR = ("join", *_KEY_COMMANDS)
_COMMANDS_WITH_BODY = ("members", "members-filtered", "stats", "get-coordinate", *_BODY_WITH_ERROR)
_AUTH_ERRORS = ("Authentication required", "Invalid authentication token")
_BARE_ERRORS = ("Authentication required", "Handshake required", "Unsupported command")
_AUTH_HINT = (
    "Serf refused the connection. Set SERF_RPC_AUTH to its rpc_auth token, or put the token into a file and "
    + option_or_variable("pass its path with", "rpc_auth_file", for_library="pass its path as rpc_auth_file=")
    + ". If the Serf agent has no token configured, do not send one"
)
_ADDRESS_HINT = "an RPC address is HOST:PORT, such as 127.0.0.1:7373, [::1]:7373 or serf.example.org:7373"
_NOT_SERF_HINT = (
    "check that this is Serf's RPC address (port 7373 by default), and not its gossip port or another server"
)


def parse_address(text: str, default_port: int = 7373) -> tuple[str, int]:
    """Split an address into host and port, and strip the brackets from an IPv6 address. Raises BadInput."""
    text = check_text("an RPC address", text)
    host, port = split_port(text)
    if text in (host, f"[{host}]"):
        port = str(default_port)
    if text.startswith("[") or ":" in host:
        is_valid_host = _is_ipv6(host)
    else:
        is_valid_host = bool(host) and not any(
            c in "/[]@" or c.isspace() or not c.isprintable() for c in host
        )
    if is_valid_host and port.isascii() and port.isdigit() and len(port) <= 5 and 1 <= int(port) <= 65535:
        return host, int(port)
    raise BadInput(f"{text!r} is not an RPC address", hint=_ADDRESS_HINT)


def format_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def refusal(text: str) -> SerfError:
    """Return the exception for the error text in an answer from the agent."""
    if text in _AUTH_ERRORS:
        return SerfAuthError(text, hint=_AUTH_HINT)
    return SerfRequestError(text)


def parse_nothing(body: object) -> None:
    """Parse the answer of a command that has no body."""


class Receiver(ABC):
    """The owner of a `Seq`: a `Call`, or a `Stream` (`streams.py`).

    The connection passes it the headers and bodies with that `Seq`, in order, while holding its lock.
    """

    def __init__(self, command: str) -> None:
        self.command = command
        self.seq = 0
        self.answered = False

    @abstractmethod
    def take_header(self, error: str) -> bool:
        """Handle a header, and return whether a body follows."""

    @abstractmethod
    def take_body(self, body: object) -> None:
        """Handle the body that follows a header."""


class Call(Receiver):
    """A request that has exactly one answer."""

    def __init__(self, command: str) -> None:
        super().__init__(command)
        self.error = ""
        self.body: object = None

    @override
    def take_header(self, error: str) -> bool:
        self.error = error
        if error:
            has_body = self.command in _BODY_WITH_ERROR and error not in _BARE_ERRORS
        else:
            has_body = self.command in _COMMANDS_WITH_BODY
        self.answered = not has_body
        return has_body

    @override
    def take_body(self, body: object) -> None:
        self.body = body
        self.answered = True


class Connection:
    """A TCP connection to the agent at `addr`, without the handshake. Thread-safe.

    `timeout_s` is the default time-out of a call. `buffer_records` limits the unread records of each stream.
    Raises BadInput for a bad address, and SerfUnreachable if nothing accepts the connection within
    `connect_timeout_s`.
    """

    def __init__(self, addr: str, *, connect_timeout_s: float, timeout_s: float, buffer_records: int) -> None:
        refuse_eventlet()
        self.addr = addr
        self.timeout_s = timeout_s
        self.buffer_records = buffer_records
        self.wakeups = 0
        """Counts the calls of `SerfClient.wake_streams`."""
        self.lock = threading.Condition()
        self._write_lock = threading.Lock()
        self._decoder = Decoder()
        self._seq = 0
        self._owners: dict[int, Receiver] = {}
        self._body_owner: Receiver | None = None
        self._body_may_follow = False
        self._lost: tuple[type[SerfError], str] | None = None
        self._is_reading = False
        self._is_writing = False
        self._pid = os.getpid()
        self._sock = _open_socket(addr, monotonic() + connect_timeout_s)
        self._read_poll = select.poll()
        self._read_poll.register(self._sock, select.POLLIN)

    @property
    def closed(self) -> bool:
        return self._lost is not None

    def fileno(self) -> int:
        return self._sock.fileno()

    def close(self) -> None:
        """Close the connection and all its calls and streams. Never blocks; safe in a signal handler."""
        self._mark_lost(SerfUnreachable, f"the connection to the Serf agent at {self.addr} was closed here")

    def check_peer(self, serf_user: str | None) -> None:
        """Raise SerfUnreachable unless the peer is trusted with the token. Call this after the handshake."""
        try:
            check_listener(self._sock, self.addr, serf_user)
        except SerfError:
            raise
        except OSError as error:
            raise SerfUnreachable(
                f"cannot determine which user is listening at {self.addr}: {error.strerror}",
                hint=_unreachable_hint(self.addr),
            ) from None

    def call[R](
        self,
        command: str,
        request: object,
        parse: Callable[[object], R],
        *,
        timeout_s: float | None = None,
        refused: Callable[[str, object], SerfError] | None = None,
    ) -> R:
        """Send a request and return `parse(body)`. `body` is None if the answer has no body.

        If the agent answers with an error, raises `refused(text, body)`, by default a SerfRequestError or a
        SerfAuthError. Raises SerfTimeout after `timeout_s` seconds.
        """
        call = Call(command)
        try:
            with waiting_for(f"the Serf agent at {self.addr}"):
                self.request(call, request, timeout_s)
        except SerfUnreachable, SerfTimeout:
            if not call.error:
                raise
            # The header with the error has arrived, and only its body is missing.
        if call.error:
            raise refused(call.error, call.body) if refused and call.answered else refusal(call.error)
        try:
            return parse(call.body)
        except SerfProtocolError as error:
            raise SerfProtocolError(f"{command}: {error}", hint=_NOT_SERF_HINT) from None

    def request(
        self, owner: Receiver, body: object, timeout_s: float | None = None, *, then_stop: bool = False
    ) -> None:
        """Send the owner's command with this body, and wait for the first answer.

        `then_stop` stops a stream in the same write, so that it ends even if this process is suspended.
        """
        timeout_s = self.timeout_s if timeout_s is None else timeout_s
        deadline = monotonic() + timeout_s
        with self.lock:
            owner.seq = self._seq + 1
            self._seq += 2 if then_stop else 1
        header = {"Command": owner.command, "Seq": owner.seq}
        data = encode(header) if body is None else encode(header, body)
        if then_stop:
            data += encode({"Command": "stop", "Seq": owner.seq + 1}, {"Stop": owner.seq})
        answered = False
        with self.lock:
            if self._lost is not None:
                raise self.lost_error(owner.command)
            self._owners[owner.seq] = owner
        try:
            self._send(data, deadline, owner.command, timeout_s)
            # On a starved machine this process may not have run for most of the time limit.
            self.read_until(lambda: owner.answered, max(deadline, monotonic() + timeout_s / 2))
            with self.lock:
                answered = owner.answered
                if not answered and self._lost is not None:
                    raise self.lost_error(owner.command)
                if not answered:
                    raise self.timed_out(owner.command, timeout_s)
        finally:
            if not answered or isinstance(owner, Call):
                with self.lock:
                    self.forget(owner.seq)

    def forget(self, seq: int) -> None:
        """Drop everything that arrives with this Seq from now on. The caller must hold the lock."""
        self._owners.pop(seq, None)
        self.lock.notify_all()

    def lost_error(self, command: str) -> SerfError:
        """Return a new error that says why the connection was lost, for a caller that waits for `command`."""
        assert self._lost is not None
        kind, text = self._lost
        if kind is SerfProtocolError:
            hint = _NOT_SERF_HINT
        elif command == "members-filtered":
            hint = "Serf does this when it cannot compile a regular expression: check name, status and tags"
        else:
            hint = _unreachable_hint(self.addr)
        return kind(f"{text} (asked for: {command})", hint=hint)

    def timed_out(self, command: str, timeout_s: float) -> SerfTimeout:
        return SerfTimeout(
            f"the Serf agent at {self.addr} did not answer within {timeout_s:.3g} s (asked for: {command})",
            hint=("" if command == "handshake" else "the Serf agent may still carry out the request. ")
            + "It may be paused or busy, or it may not be Serf: "
            + _NOT_SERF_HINT,
        )

    def read_until(self, ready: Callable[[], bool], deadline: float | None) -> None:
        """Read until `ready()` is true, the deadline has passed, or the connection is lost.

        `ready` is called under the lock. The socket is read at least once, even after the deadline.
        """
        has_read = False
        with self.lock:
            while not ready() and self._lost is None:
                left_s = None if deadline is None else deadline - monotonic()
                is_late = left_s is not None and left_s <= 0
                if is_late and (has_read or self._is_reading):
                    return
                if self._is_reading:
                    self.lock.wait(left_s)
                    continue
                has_read = True
                self._is_reading = True
                self.lock.release()
                try:
                    data = self._receive(left_s)
                finally:
                    self.lock.acquire()
                    self._is_reading = False
                    self.lock.notify_all()
                    self._close_socket_if_unused()
                if data is not None:
                    self._handle(data)

    def _send(self, data: bytes, deadline: float, command: str, timeout_s: float) -> None:
        if not self._write_lock.acquire(timeout=max(0.0, deadline - monotonic())):
            raise self.timed_out(command, timeout_s)
        try:
            with self.lock:
                if self._lost is not None:
                    raise self.lost_error(command)
                self._is_writing = True
            writable = select.poll()
            writable.register(self._sock, select.POLLOUT)
            unsent = memoryview(data)
            while unsent:
                if not writable.poll(_milliseconds(max(0.0, deadline - monotonic()))):
                    if len(unsent) < len(data):  # a partial request corrupts all later requests
                        self._mark_lost(SerfTimeout, f"the Serf agent at {self.addr} stopped reading")
                    raise self.timed_out(command, timeout_s)
                try:
                    unsent = unsent[self._sock.send(unsent) :]
                except BlockingIOError:
                    continue
                except OSError as error:
                    self._mark_lost(SerfUnreachable, self._closed_by_agent(error))
                    raise self.lost_error(command) from None
        finally:
            with self.lock:
                self._is_writing = False
                self._close_socket_if_unused()
            self._write_lock.release()

    def _receive(self, left_s: float | None) -> bytes | None:
        if not self._read_poll.poll(None if left_s is None else _milliseconds(max(0.0, left_s))):
            return None
        try:
            data = self._sock.recv(1 << 16)
        except BlockingIOError:
            return None
        except OSError as error:
            self._mark_lost(SerfUnreachable, self._closed_by_agent(error))
            return None
        if not data:
            self._mark_lost(SerfUnreachable, self._closed_by_agent(None))
        return data

    def _handle(self, data: bytes) -> None:
        try:
            for value in self._decoder.feed(data):
                self._handle_value(value)
        except SerfProtocolError as error:
            self._mark_lost(SerfProtocolError, f"the response from {self.addr} is {error}")

    def _handle_value(self, value: object) -> None:
        header = parse_header(value)
        owner, self._body_owner = self._body_owner, None
        may_be_unowned, self._body_may_follow = self._body_may_follow, False
        if header is None:
            if owner is not None:
                owner.take_body(value)
            elif not may_be_unowned:
                raise SerfProtocolError(f"not Serf's RPC: {type(value).__name__} where a header belongs")
            return
        seq, error = header
        if owner is not None:
            # The body of a refusal is optional: the agent sometimes omits it where it usually sends one.
            if not (isinstance(owner, Call) and owner.error):
                raise SerfProtocolError("not Serf's RPC: a header where a body belongs")
            owner.answered = True
        new_owner = self._owners.get(seq)
        if new_owner is None:
            self._body_may_follow = True
        elif new_owner.take_header(error):
            self._body_owner = new_owner

    def _closed_by_agent(self, error: OSError | None) -> str:
        detail = f": {error.strerror}" if error is not None and error.strerror else ""
        return f"the Serf agent at {self.addr} closed the connection{detail}"

    def _mark_lost(self, kind: type[SerfError], text: str) -> None:
        with self.lock:
            if self._lost is None:
                self._lost = (kind, text)
                self._owners.clear()
                self.lock.notify_all()
                with suppress(OSError):  # the agent may have closed the socket already
                    if self._pid == os.getpid():  # a forked child must not shut down its parent's connection
                        self._sock.shutdown(socket.SHUT_RDWR)  # wakes any thread that polls the socket
                self._close_socket_if_unused()

    def _close_socket_if_unused(self) -> None:
        # While another thread polls the socket it must stay open, or its descriptor could be reused.
        if self._lost is not None and not self._is_reading and not self._is_writing:
            self._sock.close()


def _open_socket(addr: str, deadline: float) -> socket.socket:
    """Connect to the agent. Unlike `socket.create_connection`, all of a host's addresses share a deadline."""
    host, port = parse_address(addr)
    hint = _unreachable_hint(addr)
    try:
        addresses = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except UnicodeError:
        raise BadInput(f"{addr!r} is not an RPC address", hint=_ADDRESS_HINT) from None
    except OSError as error:
        raise SerfUnreachable(f"{host!r}: {error.strerror or error}", hint=hint) from None
    reason = "no address"
    for family, kind, proto, _, address in addresses:
        sock = None
        try:
            sock = socket.socket(family, kind, proto)
            sock.settimeout(max(0.001, deadline - monotonic()))
            with waiting_for(f"the Serf agent at {addr}"):
                sock.connect(address)
            # On loopback, a connection to an unused port can by chance connect to itself.
            if sock.getsockname() != sock.getpeername():
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
                if hasattr(socket, "TCP_KEEPIDLE"):
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _KEEPALIVE_S)
                sock.setblocking(False)
                return sock
            reason = "connection refused"
        except TimeoutError:
            reason = "no answer in time"
        except OSError as error:
            reason = (error.strerror or str(error)).lower()
        if sock is not None:
            sock.close()
    raise SerfUnreachable(f"no Serf agent answers at {addr}: {reason}", hint=hint)


def _unreachable_hint(addr: str) -> str:
    if addr.endswith(":7946"):
        return "7946 is usually Serf's gossip port; its RPC port is 7373"
    return (
        f"check that the Serf agent is running: serf info -rpc-addr={shlex.quote(addr)}. If it uses a "
        "different RPC address, "
        + option_or_variable("set", "rpc_addr", for_library="pass rpc_addr= or set SERF_RPC_ADDR")
    )


def _is_ipv6(host: str) -> bool:
    try:
        socket.inet_pton(socket.AF_INET6, host.partition("%")[0])
    except OSError, ValueError:
        return False
    return True


def _milliseconds(left_s: float) -> int:
    # Round up, or the caller would spin through the last millisecond. poll() accepts at most 24 days.
    return math.ceil(min(left_s, 86_400.0) * 1000)

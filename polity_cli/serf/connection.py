"""One connection to a Serf agent, which carries requests, their answers, and the records of streams.

Each request has a number, `Seq`, which is never reused on a connection. An answer is a header with the same
`Seq`, and perhaps a body. Nothing in the header says whether a body follows, but the call or stream that owns
the `Seq` knows (`streams.py`).

Some answers have a `Seq` without an owner: the answer to a call that has timed out, and the rest of a stopped
stream. So has the second refusal of an agent that has not seen its token: it refuses a request without
reading the body, then takes that body for another request and refuses it under the same `Seq`. The connection
cannot know whether a body follows such a header. It looks at the next value, since no body looks like a
header, and drops both.

There is no thread for reading. Of the callers that wait for something, one reads the socket, and gives each
value to its owner. The others wait for this reader and take over when it leaves. So nothing is read while
nobody waits. Records of other streams are buffered, up to a limit.

Every wait has a deadline on the monotonic clock. After a call has timed out the connection is still usable.
It is lost after a request that could be sent only in part, at the end of the file, and after anything that is
not Serf's RPC.
"""

import select
import socket
import threading
from collections.abc import Callable, Sequence
from time import monotonic
from typing import Any, TypeVar

from polity_cli.errors import (
    BadInput,
    SerfAuthError,
    SerfError,
    SerfProtocolError,
    SerfRequestError,
    SerfTimeout,
    SerfUnreachable,
)
from polity_cli.serf.codec import Decoder, check_text, encode, parse_header
from polity_cli.serf.streams import Call, Stream, refusal

R = TypeVar("R")
S = TypeVar("S", bound=Stream[Any])

_GOOD_ADDRESS = "an RPC address is HOST:PORT, such as 127.0.0.1:7373, [::1]:7373 or serf.example.org:7373"
_NOT_SERF_HINT = (
    "is this the address of Serf's RPC (port 7373 by default), not of its gossip or of another server?"
)


def parse_address(text: str, default_port: int = 7373) -> tuple[str, int]:
    """Return host (an IPv6 address without brackets) and port. Raises BadInput."""
    text = check_text("an RPC address", text)
    if _is_ipv6(text):
        return text, default_port
    if text.startswith("["):
        host, _, port = (f"{text}:{default_port}" if text.endswith("]") else text)[1:].partition("]:")
        good = _is_ipv6(host)
    else:
        host, _, port = (text if ":" in text else f"{text}:{default_port}").rpartition(":")
        good = bool(host) and not any(c in ":/[]@" or c.isspace() or not c.isprintable() for c in host)
    if good and port.isascii() and port.isdigit() and len(port) <= 5 and 1 <= int(port) <= 65535:
        return host, int(port)
    raise BadInput(f"{text!r} is not an RPC address", hint=_GOOD_ADDRESS)


class Connection:
    """A TCP connection to the agent at `addr`, without the handshake. Thread-safe.

    `timeout_s` limits each call that has no limit of its own, and `buffer_records` the unread records of a
    stream. Raises BadInput for a bad address, and SerfUnreachable if nothing accepts the connection within
    `connect_timeout_s`.
    """

    def __init__(self, addr: str, *, connect_timeout_s: float, timeout_s: float, buffer_records: int) -> None:
        self.addr = addr
        self.timeout_s = timeout_s
        self.buffer_records = buffer_records
        self.lock = threading.Condition()
        self._write_lock = threading.Lock()
        self._decoder = Decoder()
        self._seq = 0
        self._owners: dict[int, Call | Stream[Any]] = {}
        self._body_owner: Call | Stream[Any] | None = None
        self._body_may_follow = False
        self._lost: tuple[type[SerfError], str] | None = None
        self._is_reading = False
        self._is_writing = False
        self._sock = _open_socket(addr, monotonic() + connect_timeout_s)
        self._read_poll = select.poll()
        self._read_poll.register(self._sock, select.POLLIN)

    @property
    def closed(self) -> bool:
        return self._lost is not None

    def fileno(self) -> int:
        return self._sock.fileno()

    def close(self) -> None:
        """End the connection with its calls and streams. Never waits, so a signal handler may call it."""
        self._lose(SerfUnreachable, f"the connection to the Serf agent at {self.addr} was closed here")

    def call(
        self,
        command: str,
        request: object,
        parse: Callable[[object], R],
        *,
        timeout_s: float | None = None,
        refused: Callable[[str, object], SerfError] | None = None,
    ) -> R:
        """Send a request and return `parse(body)` for the answer's body, which is None if there is none.

        If the agent answers with an error, `refused(text, body)` is raised, by default a SerfRequestError or
        SerfAuthError. Raises SerfTimeout after `timeout_s` seconds.
        """
        call = Call(command)
        try:
            self._ask(call, request, timeout_s)
        except (SerfUnreachable, SerfTimeout):
            if not call.error:
                raise
            # The header with the error has arrived, and only its body is missing.
        if call.error:
            raise refused(call.error, call.body) if refused and call.answered else refusal(call.error)
        try:
            return parse(call.body)
        except SerfProtocolError as error:
            raise SerfProtocolError(f"{command}: {error}", hint=_NOT_SERF_HINT) from None

    def open(
        self, command: str, request: object, parse: Callable[[object], R | None], silence_s: float | None
    ) -> Stream[R]:
        """Open a stream. Iterating it raises SerfTimeout after `silence_s` without a record (None: never)."""
        stream: Stream[R] = Stream(self, command, parse, silence_s)
        self._ask(stream, request, None)
        if isinstance(stream.failure, SerfRequestError | SerfAuthError):
            raise stream.failure
        return stream

    def wait_any(self, streams: Sequence[S], timeout_s: float | None) -> S | None:
        """Return the first stream on which `next` would not wait, or None after `timeout_s`."""
        if any(stream.conn is not self for stream in streams):
            raise BadInput("wait_any takes streams of this client only")

        def ready() -> bool:
            return any(stream.ready() for stream in streams)

        self.read_until(ready, None if timeout_s is None else monotonic() + timeout_s)
        with self.lock:
            return next((stream for stream in streams if stream.ready() or self.closed), None)

    def forget(self, seq: int) -> None:
        """Drop everything that arrives with this Seq from now on. The caller holds the lock."""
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
            hint=("" if command == "handshake" else "the agent may still do it. ")
            + "It may be paused or busy, or it may not be Serf: "
            + _NOT_SERF_HINT,
        )

    def read_until(self, ready: Callable[[], bool], deadline: float | None) -> None:
        """Read until `ready()` is true, the deadline has passed, or the connection is lost.

        `ready` is called under the lock. The socket is read at least once, even after the deadline.
        """
        has_looked = False
        with self.lock:
            while not ready() and self._lost is None:
                left_s = None if deadline is None else deadline - monotonic()
                is_late = left_s is not None and left_s <= 0
                if is_late and (has_looked or self._is_reading):
                    return
                if self._is_reading:
                    self.lock.wait(left_s)
                    continue
                has_looked = True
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

    def _ask(self, owner: Call | Stream[Any], request: object, timeout_s: float | None) -> None:
        timeout_s = self.timeout_s if timeout_s is None else timeout_s
        deadline = monotonic() + timeout_s
        with self.lock:
            self._seq += 1
            owner.seq = self._seq
        header = {"Command": owner.command, "Seq": owner.seq}
        data = encode(header) if request is None else encode(header, request)
        answered = False
        with self.lock:
            if self._lost is not None:
                raise self.lost_error(owner.command)
            self._owners[owner.seq] = owner
        try:
            self._send(data, deadline, owner.command, timeout_s)
            self.read_until(lambda: owner.answered, deadline)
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
            rest = memoryview(data)
            while rest:
                if not writable.poll(_milliseconds(max(0.0, deadline - monotonic()))):
                    if len(rest) < len(data):  # after half a request the agent cannot read another one
                        self._lose(SerfTimeout, f"the Serf agent at {self.addr} stopped reading")
                    raise self.timed_out(command, timeout_s)
                try:
                    rest = rest[self._sock.send(rest) :]
                except BlockingIOError:
                    continue
                except OSError as error:
                    self._lose(SerfUnreachable, self._closed_by_agent(error))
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
            self._lose(SerfUnreachable, self._closed_by_agent(error))
            return None
        if not data:
            self._lose(SerfUnreachable, self._closed_by_agent(None))
        return data

    def _handle(self, data: bytes) -> None:
        try:
            for value in self._decoder.feed(data):
                self._handle_value(value)
        except SerfProtocolError as error:
            self._lose(SerfProtocolError, f"what answers at {self.addr} is {error}")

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
            # Of a refused call, the body is optional: some refusals that usually have one do not.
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

    def _lose(self, kind: type[SerfError], text: str) -> None:
        with self.lock:
            if self._lost is None:
                self._lost = (kind, text)
                self._owners.clear()
                self.lock.notify_all()
                self._shut_down()
                self._close_socket_if_unused()

    def _shut_down(self) -> None:
        try:
            self._sock.shutdown(socket.SHUT_RDWR)  # wakes a thread that polls the socket
        except OSError:
            return  # the agent has closed it already

    def _close_socket_if_unused(self) -> None:
        # Not while another thread polls the socket, because its descriptor could be reused for another file.
        if self._lost is not None and not self._is_reading and not self._is_writing:
            self._sock.close()


def _open_socket(addr: str, deadline: float) -> socket.socket:
    host, port = parse_address(addr)
    hint = _unreachable_hint(addr)
    try:
        # For text, getaddrinfo would import the codec for international names.
        name = host.encode("ascii") if host.isascii() else host.encode("idna")
        places = socket.getaddrinfo(name, port, type=socket.SOCK_STREAM)
    except UnicodeError:
        raise BadInput(f"{addr!r} is not an RPC address", hint=_GOOD_ADDRESS) from None
    except OSError as error:
        raise SerfUnreachable(f"{host!r}: {error.strerror or error}", hint=hint) from None
    reason = "no address"
    for family, kind, proto, _, place in places:
        sock = None
        try:
            sock = socket.socket(family, kind, proto)
            sock.settimeout(max(0.001, deadline - monotonic()))
            sock.connect(place)
            # On loopback, a connection to an unused port can by chance connect to itself.
            if sock.getsockname() != sock.getpeername():
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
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
        f"check that the agent runs: serf info -rpc-addr={addr}. If its RPC address is another one, set "
        "--rpc-addr or SERF_RPC_ADDR"
    )


def _is_ipv6(host: str) -> bool:
    try:
        socket.inet_pton(socket.AF_INET6, host.partition("%")[0])
    except (OSError, ValueError):
        return False
    return True


def _milliseconds(left_s: float) -> int:
    # Rounded up, because with 0 the caller would spin for the rest of a millisecond. poll() allows 24 days.
    return int(-(-min(left_s, 86_400.0) * 1000 // 1))

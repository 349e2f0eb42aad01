"""What waits on a Serf connection: a call gets one answer, and a stream gets many records.

The connection gives each of them the headers and bodies with its `Seq`, in order and under its lock.
`take_header` returns whether a body follows, which depends on the command:

    a body unless there is an error          members, members-filtered, stats, get-coordinate
    always a body                            join, install-key, use-key, remove-key, list-keys
    later, any number of headers with bodies stream, monitor, query
    never a body                             all others

Errors that the agent sends before it looks at the command (`_BARE_ERRORS`) never have a body.
"""

from collections import deque
from collections.abc import Callable
from threading import Condition
from time import monotonic
from typing import Generic, Protocol, TypeVar

from polity_cli.errors import (
    SerfAuthError,
    SerfError,
    SerfProtocolError,
    SerfRequestError,
    SerfUnreachable,
)
from polity_cli.serf.types import Done, StreamClosed, StreamOverflow

T = TypeVar("T")


class Connection(Protocol):
    """What a stream needs of its connection (`connection.py`)."""

    lock: Condition
    buffer_records: int

    @property
    def closed(self) -> bool: ...
    def read_until(self, ready: Callable[[], bool], deadline: float | None) -> None: ...
    def call(self, command: str, request: object, parse: Callable[[object], None]) -> None: ...
    def forget(self, seq: int) -> None: ...
    def lost_error(self, command: str) -> SerfError: ...
    def timed_out(self, command: str, timeout_s: float) -> SerfError: ...


KEY_COMMANDS = ("install-key", "use-key", "remove-key", "list-keys")
_BODY_WITH_ERROR = ("join", *KEY_COMMANDS)
_BODY = ("members", "members-filtered", "stats", "get-coordinate", *_BODY_WITH_ERROR)
_AUTH_ERRORS = ("Authentication required", "Invalid authentication token")
_BARE_ERRORS = ("Authentication required", "Handshake required", "Unsupported command")
_AUTH_HINT = (
    "put the agent's rpc_auth token into a file and name it with --rpc-auth-file, or set SERF_RPC_AUTH. "
    "An agent without a token refuses any"
)


class Stream(Generic[T]):
    """The records of a stream, monitor or query, in order. Thread-safe.

    Iteration ends when the stream is stopped, and after the `Done` of a query. A `with` block stops it at the
    end.
    """

    def __init__(
        self, conn: Connection, command: str, parse: Callable[[object], T | None], silence_s: float | None
    ) -> None:
        self.command = command
        self.conn = conn
        self._parse = parse
        self._silence_s = silence_s
        self.seq = 0
        self._records: deque[T] = deque()
        self._dropped = 0
        self.answered = False
        self._closed = False
        self.failure: SerfError | None = None

    @property
    def closed(self) -> bool:
        """True if nothing more will arrive. Records that have arrived can still be read."""
        return self._closed or self.failure is not None or self.conn.closed

    def next(self, timeout_s: float | None) -> T | None:
        """Return the next record, or None if there is none within `timeout_s` seconds (None: no limit).

        Raises StreamClosed after the last record, SerfProtocolError for a record that is not Serf's, and
        SerfUnreachable if the connection is lost. Where records were dropped it raises StreamOverflow once,
        and then continues with the records that follow.
        """
        self.conn.read_until(self.ready, None if timeout_s is None else monotonic() + timeout_s)
        with self.conn.lock:
            if self._records:
                return self._records.popleft()
            if self._dropped:
                dropped, self._dropped = self._dropped, 0
                raise StreamOverflow(
                    f"{dropped} records of this {self.command} were dropped, as they were not read in time",
                    dropped=dropped,
                    hint="read the stream more often, or increase the client's buffer_records",
                )
            if self.failure is not None:
                raise self.failure
            if self._closed:
                raise StreamClosed(f"this {self.command} has ended")
            if self.conn.closed:
                raise self.conn.lost_error(self.command)
            return None

    def stop(self) -> None:
        """End the stream and drop its unread records. Does nothing if it has ended or the connection is lost.

        Serf cannot stop a query, so its later answers are ignored. An agent may panic if an event stream ends
        while the agent delivers an event to its event handlers.
        """
        with self.conn.lock:
            is_live = not self.closed
            self._closed = True
            self._records.clear()
            self._dropped = 0
            self.conn.forget(self.seq)
        if is_live and self.command != "query":
            try:
                self.conn.call("stop", {"Stop": self.seq}, parse_nothing)
            except SerfUnreachable:
                return  # the stream has ended with the connection

    def __iter__(self) -> "Stream[T]":
        return self

    def __next__(self) -> T:
        """Return the next record. Raises SerfTimeout if a query is silent long after its deadline."""
        try:
            record = self.next(self._silence_s)
        except StreamClosed:
            raise StopIteration from None
        if record is None:
            raise self.conn.timed_out(self.command, self._silence_s or 0.0)
        return record

    def __enter__(self) -> "Stream[T]":
        return self

    def __exit__(self, *exc: object) -> None:
        self.stop()

    # The connection calls the following methods under its lock.

    def ready(self) -> bool:
        return bool(self._records or self._dropped or self._closed or self.failure)

    def take_header(self, error: str) -> bool:
        first, self.answered = not self.answered, True
        if error:
            self._fail(refusal(error))
        return not first and not error

    def take_body(self, body: object) -> None:
        if self._closed or self.failure:
            return
        try:
            record = self._parse(body)
        except SerfProtocolError as error:
            self._fail(error)
            return
        if record is None:
            return
        if isinstance(record, Done):
            self._closed = True
            self.conn.forget(self.seq)
        elif self._dropped or len(self._records) >= self.conn.buffer_records:
            # Drop all further records until `next` has raised StreamOverflow, so that there is one gap,
            # there.
            self._dropped += 1
            return
        self._records.append(record)

    def _fail(self, error: SerfError) -> None:
        self.failure = error
        self.conn.forget(self.seq)


class Call:
    """A request that waits for its answer."""

    def __init__(self, command: str) -> None:
        self.command = command
        self.error = ""
        self.body: object = None
        self.seq = 0
        self.answered = False

    def take_header(self, error: str) -> bool:
        self.error = error
        if error:
            has_body = self.command in _BODY_WITH_ERROR and error not in _BARE_ERRORS
        else:
            has_body = self.command in _BODY
        self.answered = not has_body
        return has_body

    def take_body(self, body: object) -> None:
        self.body = body
        self.answered = True


def parse_nothing(body: object) -> None:
    """Parse the answer of a command that has no body."""


def refusal(text: str) -> SerfError:
    """Return the error for a refusal, with the agent's own text."""
    if text in _AUTH_ERRORS:
        return SerfAuthError(text, hint=_AUTH_HINT)
    return SerfRequestError(text)

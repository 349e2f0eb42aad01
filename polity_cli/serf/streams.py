"""Provides `Stream`, the sequence of records that a `stream`, `monitor` or `query` command returns."""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Self, override

from polity_cli.errors import SerfError, SerfProtocolError, SerfUnreachable
from polity_cli.serf.connection import Connection, Receiver, parse_nothing, refusal
from polity_cli.serf.types import Done, StreamClosed, StreamOverflow
from polity_cli.system.clock import monotonic


class Stream[T](Receiver):
    """The records of a stream, monitor or query, in order. Thread-safe.

    Iteration ends when the stream is stopped, and after the `Done` of a query. Leaving a `with` block stops
    the stream.
    """

    def __init__(
        self, conn: Connection, command: str, parse: Callable[[object], T | None], silence_s: float | None
    ) -> None:
        super().__init__(command)
        self.conn = conn
        self._parse = parse
        self._silence_s = silence_s
        self._records: deque[T] = deque()
        self._dropped = 0
        self._closed = False
        self.failure: SerfError | None = None

    @property
    def closed(self) -> bool:
        """True if nothing more will arrive. Records that have arrived can still be read."""
        return self._closed or self.failure is not None or self.conn.closed

    def next(self, timeout_s: float | None) -> T | None:
        """Wait for the next record.

        Args:
            timeout_s: How long to wait, or None to wait indefinitely.

        Returns:
            The record, or None after a timeout.

        Raises:
            StreamClosed: There are no more records.
            StreamOverflow: Records were dropped at this point. The next call continues after the gap.
            SerfProtocolError: The agent sent an invalid record.
            SerfUnreachable: The connection was lost.
        """
        wakeups = self.conn.wakeups

        def is_over() -> bool:
            return self.ready() or self.conn.wakeups != wakeups

        self.conn.read_until(is_over, None if timeout_s is None else monotonic() + timeout_s)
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
        """Stop the stream and drop its unread records. Safe to call on a closed stream or a lost connection.

        Serf cannot stop a query, so its later answers are ignored. A Serf agent may panic if an event stream
        is stopped while the agent delivers an event to its event handlers.
        """
        with self.conn.lock:
            is_live = not self.closed
            self._closed = True
            self._records.clear()
            self._dropped = 0
            self.conn.forget(self.seq)
        if is_live and self.command != "query":
            with suppress(SerfUnreachable):  # losing the connection stops the stream too
                self.conn.call("stop", {"Stop": self.seq}, parse_nothing)

    def __iter__(self) -> Self:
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

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.stop()

    # The connection calls the following methods under its lock.

    def ready(self) -> bool:
        """Return whether `next` would return or raise without reading from the connection."""
        return bool(self._records or self._dropped or self._closed or self.failure)

    @override
    def take_header(self, error: str) -> bool:
        first, self.answered = not self.answered, True
        if error:
            self._fail(refusal(error))
        return not first and not error

    @override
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
            # Keep dropping records until `next` has raised StreamOverflow, so that the gap is contiguous.
            self._dropped += 1
            return
        self._records.append(record)

    def _fail(self, error: SerfError) -> None:
        self.failure = error
        self.conn.forget(self.seq)

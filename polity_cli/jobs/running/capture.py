"""Reads a job's output from a pipe, forwards it, and saves the last part of each attempt.

The job must never block on the journal or a disk. One thread therefore only reads, into a bounded buffer, and
each destination has its own writer thread. If the journal falls too far behind, it gets a note instead of
some output. journald also has its own rate limit. Neither affects the saved output.
"""

import fcntl
import os
import select
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress

from polity_cli.jobs.results.output import TAIL_BYTES
from polity_cli.system.clock import sleep
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread

_PIPE_BYTES = 1 << 20
"""The size of the pipe, which is Linux's default maximum. One read of this size empties it."""
_MAX_BACKLOG_BYTES = 32 << 20
_WRITE_BYTES = 64 << 10
_BATCH_DELAY_S = 0.001
"""The pause after a small read. Without it, each line of the command would wake two threads."""
_SAVE_EVERY_S = 2.0
"""The save interval for a running attempt, which limits how much output a power failure can lose."""
_FINAL_SAVE_TIMEOUT_S = 0.5
"""How long to keep the role while waiting for the final save.

This lets an attempt's output be complete by the time it is shown as finished.
"""
_STALLED_S = 5.0
"""When a run exits, it gives up on a destination that has accepted no output for this long."""

type Save = Callable[[bytes, int], object]
"""A function that takes the tail of the output and its total size. It may hang or raise OSError."""


class Capture:
    """Forwards everything that is written to the file descriptor `input` to the `destinations`.

    `collect` gets the output of the attempts too, and must not block.
    """

    def __init__(self, destinations: Iterable[int], collect: Callable[[bytes], object] | None = None) -> None:
        self._collect = collect
        self._pipe, self.input = os.pipe()
        os.set_blocking(self._pipe, False)
        with suppress(OSError):
            fcntl.fcntl(self._pipe, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
        self._forwarders = [_Forwarder(fd) for fd in destinations]
        self._savers: list[threading.Thread] = []
        self._lock = threading.Lock()
        self._tail = _Tail()
        self.last_output: bytes | None = None
        """The end of what was written during the latest `attempt`, or None before the first."""
        start_thread("output", self._read_all)

    @contextmanager
    def attempt(self, save: Save) -> Iterator[None]:
        """Save what is written during the block."""
        tail = self._new_tail(self._collect)
        ended = Stop()
        saver = start_thread("save output", tail.keep_saved, save, ended)
        self._savers.append(saver)
        try:
            yield
        finally:
            self._new_tail()
            self.last_output = tail.data
            ended.set()
            saver.join(_FINAL_SAVE_TIMEOUT_S)

    def flush(self) -> None:
        """Wait until all output is saved and passed on, except where a destination has stalled."""
        for saver in self._savers:
            saver.join(_STALLED_S)
        self._read()
        for forwarder in self._forwarders:
            forwarder.flush()

    def _new_tail(self, collect: Callable[[bytes], object] | None = None) -> _Tail:
        """Drain the pipe into the current tail, and then start and return a new one."""
        self._read()
        self._tail = _Tail(collect)
        return self._tail

    def _read_all(self) -> None:
        while True:
            select.select([self._pipe], [], [])
            size = self._read()
            if size == 0:
                return
            if size is not None and size < select.PIPE_BUF:
                sleep(_BATCH_DELAY_S)

    def _read(self) -> int | None:
        """Drain the pipe. Return the number of bytes read, 0 at end of file, or None if there was no data."""
        with self._lock, suppress(BlockingIOError):
            data = os.read(self._pipe, _PIPE_BYTES)
            self._tail.put(data)
            for forwarder in self._forwarders:
                forwarder.put(data)
            return len(data)
        return None


class _Tail:
    """The end of one attempt's output."""

    def __init__(self, collect: Callable[[bytes], object] | None = None) -> None:
        self._collect = collect
        self._content = b"", 0
        """The tail and the total size, stored as one value so that the saving thread needs no lock."""

    @property
    def data(self) -> bytes:
        return self._content[0]

    def put(self, data: bytes) -> None:
        if self._collect:
            self._collect(data)
        tail, size = self._content
        tail += data[-TAIL_BYTES:]
        self._content = tail[-TAIL_BYTES:], size + len(data)

    def keep_saved(self, save: Save, ended: Stop) -> None:
        """Save each change, and once more after `ended`."""
        saved = None
        is_last = False
        while not is_last:
            is_last = ended.is_set()
            content = self._content
            try:
                if content != saved:
                    save(*content)
                    saved = content
            except OSError as error:
                if is_last:
                    logger.warning("cannot save the output for `polity job logs`: %s", error)
            ended.wait(_SAVE_EVERY_S)


class _Forwarder:
    """Writes output to a file descriptor from its own thread.

    If the backlog grows too large, the oldest output is dropped, because errors usually come last.
    """

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._changed = threading.Condition()
        self._backlog = bytearray()
        self._dropped = 0
        self._is_writing = False
        start_thread("forward output", self._write_all)

    def put(self, data: bytes) -> None:
        with self._changed:
            self._backlog += data
            if len(self._backlog) > _MAX_BACKLOG_BYTES:
                self._dropped += len(self._backlog) - _PIPE_BYTES
                del self._backlog[:-_PIPE_BYTES]
            self._changed.notify_all()

    def flush(self) -> None:
        with self._changed:
            while self._backlog or self._is_writing:
                if not self._changed.wait(_STALLED_S):
                    return

    def _write_all(self) -> None:
        while True:
            data = self._next_chunk()
            with suppress(OSError):
                while data:
                    written = os.write(self._fd, data)
                    data = data[written:]

    def _next_chunk(self) -> bytes:
        """Wait for output, and return the next piece to write."""
        with self._changed:
            self._is_writing = False
            self._changed.notify_all()
            self._changed.wait_for(lambda: self._backlog)
            data = bytes(self._backlog[:_WRITE_BYTES])
            del self._backlog[:_WRITE_BYTES]
            if self._dropped:
                notice = b"\npolity: dropped %d bytes of output that arrived too fast\n" % self._dropped
                data = notice + data
                self._dropped = 0
            self._is_writing = True
            return data

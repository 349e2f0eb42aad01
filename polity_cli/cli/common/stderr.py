"""Writes to stderr from a thread, so that a full pipe, stopped terminal or hung disk cannot block a holder.

poll(2) is not enough, because it always reports regular files as writable. The thread takes no lock that the
watchdog or the health checker needs, so it is still safe to fork them.
"""

import _thread
import os
import select
import signal
from collections import deque
from contextlib import suppress

from polity_cli.system.stop import Wakeup

_MAX_QUEUED = 1000
"""New texts are dropped while the queue is this long."""
_IN_ORDER_S = 0.05
"""How long to wait for a write, so that a line appears before the command's later output.

This is a twentieth of the shortest lease.
"""


class StderrWriter:
    """Writes texts to stderr in order. A signal handler may call `put`, so nothing here waits for a lock."""

    def __init__(self) -> None:
        self._texts: deque[tuple[bytes, Wakeup]] = deque()
        self._has_texts = Wakeup()
        self._has_thread = _thread.allocate_lock()

    def put(self, text: bytes) -> None:
        """Queue a text. Waits a moment for it to be written, unless stderr lags behind already."""
        if len(self._texts) < _MAX_QUEUED:
            self._queue(text, 0.0 if self._texts else _IN_ORDER_S)

    def flush(self, limit_s: float) -> None:
        """Wait until the queued texts are written, but for `limit_s` at most."""
        if self._texts and not self._queue(b"", limit_s):
            self._write_all()  # the last lines may report that no thread can be started

    def _queue(self, text: bytes, limit_s: float) -> bool:
        """Queue a text, and wait up to `limit_s` for the write. Return False if no thread can be started."""
        self._texts.append((text, written := Wakeup()))
        if self._has_thread.acquire(blocking=False):
            try:
                _thread.start_new_thread(self._serve, ())  # `Thread.start` takes locks
            except RuntimeError:
                self._has_thread.release()
                return False
        self._has_texts.wake()
        written.sleep(limit_s)
        return True

    def _serve(self) -> None:
        # A signal must interrupt the main thread, which runs its handler.
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        while True:
            self._write_all()
            self._has_texts.sleep(float("inf"))

    def _write_all(self) -> None:
        while self._texts:
            text, written = self._texts[0]
            with suppress(OSError):
                while text:
                    select.select([], [2], [])  # the command may have made stderr non-blocking
                    text = text[os.write(2, text) :]
            self._texts.popleft()
            written.wake()

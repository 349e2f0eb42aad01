"""Writes to stderr without blocking, even on a stopped terminal (Ctrl-S) or a full pipe.

There is no writer thread, because `polity run` forks its watchdog, which is unsafe with threads.
"""

import os
import select
from contextlib import suppress
from time import monotonic

_MAX_QUEUED = 1000
"""New texts are dropped while the queue is this long."""


class StderrWriter:
    """Writes texts to stderr in order. A text that would block is queued until the next `put` or `flush`."""

    def __init__(self) -> None:
        self._texts: list[bytes] = []
        self._poll = select.poll()
        self._poll.register(2, select.POLLOUT)

    def put(self, text: bytes) -> None:
        """Write a text, or queue it. A signal handler may call this."""
        if len(self._texts) < _MAX_QUEUED:
            # A writable pipe accepts PIPE_BUF bytes without blocking.
            self._texts += [text[at : at + select.PIPE_BUF] for at in range(0, len(text), select.PIPE_BUF)]
        self.flush(0.0)

    def flush(self, limit_s: float) -> None:
        """Write the queued texts. Gives up after `limit_s` seconds if stderr is blocked."""
        until_s = monotonic() + limit_s
        while self._texts and self._poll.poll(max(0.0, until_s - monotonic()) * 1000):
            with suppress(OSError, IndexError):  # a signal handler may just have written the last text
                text = self._texts.pop(0)
                if rest := text[os.write(2, text) :]:
                    self._texts.insert(0, rest)

"""Writes to stderr without waiting. A stopped terminal (Ctrl-S) or a full pipe then never blocks the caller.

A thread could wait instead, but a process with threads cannot fork safely (`run/watchdog_link.py`).
"""

import os
import select
from contextlib import suppress
from time import monotonic

_MAX_WAITING = 1000
"""If this many texts wait to be written, new ones are dropped."""


class StderrWriter:
    """Writes texts to stderr in order. A text that would block waits for the next `put` or `end`."""

    def __init__(self) -> None:
        self._texts: list[bytes] = []
        self._poll = select.poll()
        self._poll.register(2, select.POLLOUT)

    def put(self, text: bytes) -> None:
        """Write a text, or keep it. A signal handler may call this."""
        if len(self._texts) < _MAX_WAITING:
            # A pipe that is ready takes this much without blocking.
            self._texts += [text[at : at + select.PIPE_BUF] for at in range(0, len(text), select.PIPE_BUF)]
        self.end(0.0)

    def end(self, limit_s: float) -> None:
        """Write the waiting texts. Gives up after `limit_s` seconds if stderr is blocked."""
        until_s = monotonic() + limit_s
        while self._texts and self._poll.poll(max(0.0, until_s - monotonic()) * 1000):
            with suppress(OSError, IndexError):  # a signal handler may just have written the last text
                text = self._texts.pop(0)
                if rest := text[os.write(2, text) :]:
                    self._texts.insert(0, rest)

"""Reads the lines that Serf has logged recently, without keeping a log stream open.

Serf logs a warning for each line that a stream drops, and sends that warning to every stream. One stream that
falls behind makes Serf log endlessly, and two exhaust its memory.
"""

import threading
from collections import Counter
from contextlib import suppress
from datetime import datetime

from polity_cli.serf.client import BUFFERED_LOG_LINES, SerfClient

_one_at_a_time = threading.Lock()


class RecentLog:
    """Reads Serf's log buffer repeatedly. `pause_s` is passed to `SerfClient.recent_log`."""

    def __init__(self, serf: SerfClient, pause_s: float) -> None:
        self._serf = serf
        self._pause_s = pause_s
        self._lines: list[str] = []
        self._previous: list[str] = []

    def read(self) -> list[str]:
        """Return the lines that the previous call did not find. Raises SerfError."""
        self._previous = self._lines
        seen = Counter(self._previous)
        with _one_at_a_time:
            self._lines = self._serf.recent_log(pause_s=self._pause_s)
        new = []
        for line in self._lines:
            seen[line] -= 1
            if seen[line] < 0:
                new.append(line)
        return new

    def covers(self, seconds: float) -> bool:
        """Return whether the latest read has certainly found all lines of the `seconds` before it."""
        if len(self._lines) < BUFFERED_LOG_LINES:
            return True
        first, last = timestamp(self._lines[0]), timestamp(self._lines[-1])
        # An overlap is proof even if the clock was set back. Within one second, however, lines can repeat.
        if self._lines[0] in self._previous and first != timestamp(self._previous[-1]):
            return True
        return first is not None and last is not None and (last - first).total_seconds() - 1 >= seconds


def timestamp(line: str) -> datetime | None:
    """Return the time of a line, which has whole seconds and an unknown time zone."""
    with suppress(ValueError):
        return datetime.fromisoformat(line[:19].replace("/", "-"))
    return None


def message_of(line: str) -> str:
    """Return a line without its time and level. Match it from the start, as it may quote an event's name."""
    return line.partition("] ")[2].rstrip("\n")

"""Reads membership changes from Serf's log.

An event stream would be the obvious source, but Serf can panic if a subscriber disconnects while a handler
is processing an event that the subscriber asked for. A log stream can be closed at any time, and has these
lines at every `log_level`. It also shows tag changes, which no counter in Serf's statistics does.
"""

import re
import time
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import StreamOverflow
from polity_cli.system.clock import Deadline

_CHANGE = re.compile(r"\[INFO\] serf: EventMember(\w+)(?: \(forced\))?: (.*)")
_WITHOUT_ADDRESS = ("Update", "Reap")
_REPLAY_PAUSE_S = 0.05
"""Serf sends its buffered lines in one burst, so a pause this long marks their end."""
_REPLAY_TIMEOUT_S = 1.0
"""Limits the replay if the Serf agent logs continuously."""


class MemberChange(NamedTuple):
    """A node has joined, failed, left or changed its tags, no later than `at_s` on the monotonic clock."""

    node: str
    is_join: bool
    at_s: float


class MemberLog:
    """Follows the log on a connection that has no other log stream. Every method may raise SerfError."""

    def __init__(self, serf: SerfClient) -> None:
        self._stream = serf.monitor("INFO")

    def history(self) -> list[MemberChange]:
        """Return the changes in the last 512 lines that Serf has logged. Call this before `wait`."""
        deadline = Deadline(_REPLAY_TIMEOUT_S)
        lines = self._read(_REPLAY_TIMEOUT_S)
        now_s, fraction_s = time.monotonic(), time.time() % 1
        while deadline.left_s() and (more := self._read(_REPLAY_PAUSE_S)):
            lines += more
            now_s, fraction_s = time.monotonic(), time.time() % 1

        # The lines have whole seconds in an unknown time zone. The last one is from just now, because Serf
        # logs each new connection. Assume that each change came at the end of its second.
        dated = [(stamp, line) for line in lines if (stamp := _timestamp(line))]
        changes = []
        for stamp, line in dated:
            age_s = abs((dated[-1][0] - stamp).total_seconds()) + fraction_s - 1
            if change := _parse(line, now_s - max(0.0, age_s)):
                changes.append(change)
        return changes

    def wait(self, timeout_s: float) -> list[MemberChange]:
        """Wait for new lines, and return the changes among them, which may be none."""
        return [change for line in self._read(timeout_s) if (change := _parse(line, time.monotonic()))]

    def _read(self, timeout_s: float) -> list[str]:
        lines: list[str] = []
        with suppress(StreamOverflow):
            while (line := self._stream.next(0 if lines else timeout_s)) is not None:
                lines.append(line)
        return lines


def _parse(line: str, at_s: float) -> MemberChange | None:
    match = _CHANGE.search(line)
    if match is None:
        return None
    kind, rest = match.groups()
    node = rest if kind in _WITHOUT_ADDRESS else rest.rpartition(" ")[0]
    return MemberChange(node, kind == "Join", at_s)


def _timestamp(line: str) -> datetime | None:
    with suppress(ValueError):
        return datetime.fromisoformat(line[:19].replace("/", "-"))
    return None

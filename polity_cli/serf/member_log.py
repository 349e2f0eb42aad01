"""Reads recent membership changes from Serf's log, which is the only source of their times."""

import re
from typing import NamedTuple

from polity_cli.serf.client import SerfClient
from polity_cli.serf.recent_log import RecentLog, message_of, timestamp
from polity_cli.system.clock import monotonic, sleep, time

_CHANGE = re.compile(r"serf: EventMember(\w+)(?: \(forced\))?: (.*)")
_WITHOUT_ADDRESS = ("Update", "Reap")
_REPLAY_PAUSE_S = 0.05
"""Serf sends its buffered lines in one burst, so a pause this long marks their end."""
_POLL_S = 0.4


class MemberChange(NamedTuple):
    """A node has joined, failed, left or changed its tags, no later than `at_s` on the monotonic clock."""

    node: str
    is_join: bool
    at_s: float


class MemberLog:
    """Polls the log on a new connection. Every method may raise SerfError."""

    def __init__(self, serf: SerfClient) -> None:
        self._log = RecentLog(serf, _REPLAY_PAUSE_S)

    def history(self) -> list[MemberChange]:
        """Return the changes in the last 512 lines that Serf has logged. Call this before `wait`."""
        now_s, fraction_s = monotonic(), time() % 1
        lines = self._log.read()

        # The lines have whole seconds in an unknown time zone. The last one is from just now, because Serf
        # logs each new connection. Assume that each change came at the end of its second.
        dated = [(stamp, line) for line in lines if (stamp := timestamp(line))]
        changes = []
        for stamp, line in dated:
            age_s = abs((dated[-1][0] - stamp).total_seconds()) + fraction_s - 1
            if change := _parse(line, now_s - max(0.0, age_s)):
                changes.append(change)
        return changes

    def wait(self, timeout_s: float) -> list[MemberChange]:
        """Wait for up to `timeout_s`, and return the new changes, which may be none."""
        sleep(min(timeout_s, _POLL_S))
        return [change for line in self._log.read() if (change := _parse(line, monotonic()))]


def _parse(line: str, at_s: float) -> MemberChange | None:
    match = _CHANGE.match(message_of(line))
    if match is None:
        return None
    kind, rest = match.groups()
    node = rest if kind in _WITHOUT_ADDRESS else rest.rpartition(" ")[0]
    return MemberChange(node, kind == "Join", at_s)

"""Tells a voter that is slow, busy or far away from one that has stopped answering.

Only the agent can tell, because it sees the answers to all processes of its node. While a process waits, the
agent therefore sends it notices: a heartbeat, and the name of each voter whose answer is overdue.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from math import exp2, inf
from time import monotonic
from typing import TypeVar

T = TypeVar("T", bound=bytes | None)

_MARGIN_S = 0.1
"""Covers a slow commit, or a thread that waits for a processor."""
_LONGEST_PAUSE_S = 0.5
"""A longer pause was an outage, and says nothing about the next answer."""
_HALF_LIFE_S = 2.0
"""One slow answer should not hide a dead voter for more than a few seconds."""
_CHECK_EVERY_S = 0.02
"""A fifth of the margin, so a silent voter is reported little later than it is overdue."""
_HEARTBEAT_S = 0.06
"""Half of the shortest time after which a process takes its agent for hanging."""


class Silence:
    """Measures how long a voter is silent while it owes answers.

    Each answer ends the silence, so a voter that works through a long queue is never overdue.

    Lost packets cause pauses too, but those are no reason for patience: Serf is then the quicker way. So a
    silence in which TCP has resent a packet gets only the margin, and is not measured (Karn's algorithm).
    """

    def __init__(self) -> None:
        self._round_trip_s = 0.0
        self._owed = 0
        self._since_s = inf
        self._pause_s = 0.0
        """The longest of the recent pauses before an answer."""
        self._measured_at_s = 0.0
        self._count_resent: Callable[[], int] = lambda: 0
        self._resent = 0
        """How many packets TCP had resent before this silence."""

    @property
    def is_overdue(self) -> bool:
        late_s = monotonic() - self._since_s - _MARGIN_S
        return late_s > 0 and (
            late_s > 2 * max(self._round_trip_s, self._faded_pause_s(self._since_s))
            or self._count_resent() > self._resent
        )

    def connected(self, round_trip_s: float, count_resent: Callable[[], int] = lambda: 0) -> None:
        """Count the silence from now on. A handshake that took long may just have lost packets."""
        self._round_trip_s = min(round_trip_s, _LONGEST_PAUSE_S / 2)
        self._since_s = monotonic() if self._owed else inf
        self._count_resent, self._resent = count_resent, count_resent()

    def timed(self, on_answer: Callable[[T], object]) -> Callable[[T], None]:
        """Start to wait for an answer. Call the result once: with the answer, or with None if it is lost."""
        self._owed += 1
        self._since_s = min(self._since_s, monotonic())

        def finish(answer: T) -> None:
            self._owed -= 1
            if answer:
                self._measure_pause()
            if not self._owed and answer is not None:  # else the silence lasts until the next connection
                self._since_s = inf
            on_answer(answer)

        return finish

    def _measure_pause(self) -> None:
        now_s, resent = monotonic(), self._count_resent()
        pause_s = max(self._faded_pause_s(now_s), min(now_s - self._since_s, _LONGEST_PAUSE_S))
        # Earlier pauses go too: they may be due to packets that the voter has resent, which do not show here.
        self._pause_s = 0.0 if resent > self._resent else pause_s
        self._measured_at_s = self._since_s = now_s
        self._resent = resent

    def _faded_pause_s(self, at_s: float) -> float:
        return self._pause_s * exp2((self._measured_at_s - at_s) / _HALF_LIFE_S)


class WaitingProcess:
    """The answers that a process waits for. `notify` sends it a voter's name, or "" as a heartbeat."""

    def __init__(self, notify: Callable[[str], object]) -> None:
        self.notify = notify
        self.awaited: Counter[str] = Counter()
        self.heartbeat_at_s = 0.0


class Notices:
    """Sends the notices to all waiting processes, from one timer of the running event loop."""

    def __init__(self, is_overdue: Callable[[str], bool]) -> None:
        self._is_overdue = is_overdue
        self._waiting: set[WaitingProcess] = set()
        self._check_at_s: float | None = None
        self._was_late = False

    def expect(self, process: WaitingProcess, node: str) -> None:
        """Record that `process` has asked the voter on `node`."""
        if self._is_overdue(node):
            process.notify(node)
            return
        if not process.awaited:
            process.heartbeat_at_s = monotonic() + _HEARTBEAT_S
        process.awaited[node] += 1
        self._waiting.add(process)
        if self._check_at_s is None:
            self._schedule()

    def settle(self, process: WaitingProcess, node: str) -> None:
        """Record that `process` has an answer from `node`, or knows that none will come."""
        process.awaited[node] -= 1
        if process.awaited[node] <= 0:
            del process.awaited[node]

    def _schedule(self) -> None:
        self._check_at_s = monotonic() + _CHECK_EVERY_S
        asyncio.get_running_loop().call_later(_CHECK_EVERY_S, self._check)

    def _check(self) -> None:
        now_s = monotonic()
        # If this agent was held up itself, the answers may have arrived and still be unread.
        is_punctual = self._check_at_s is not None and now_s < self._check_at_s + _CHECK_EVERY_S
        nodes = {node for process in self._waiting for node in process.awaited}
        overdue = set(filter(self._is_overdue, nodes)) if is_punctual or self._was_late else set()
        self._was_late = not is_punctual and not self._was_late
        for process in self._waiting:
            for node in overdue.intersection(process.awaited):
                del process.awaited[node]
                process.notify(node)
            if process.awaited and now_s >= process.heartbeat_at_s:
                process.heartbeat_at_s = now_s + _HEARTBEAT_S
                process.notify("")
        self._waiting = {process for process in self._waiting if process.awaited}
        self._check_at_s = None
        if self._waiting:
            self._schedule()

"""Lets only a few of a process's operations run at a time.

More operations only compete for the interpreter. Their replies are then read so late that the voters seem
slow, and the requests are repeated through Serf.

The queue only delays. An operation that takes long is waiting for something else, such as a distant voter or
`only_if`, and so gives up its turn. No operation spends more than half of its time limit in the queue.
"""

import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from math import inf

from polity_cli.system.clock import SYSTEM
from polity_cli.system.forks import after_fork, check_for_fork
from polity_cli.system.stop import Stop, Wakeup

AT_ONCE = 8
TURN_S = 0.25


class Admission:
    """Admits `AT_ONCE` operations at a time, in order of arrival."""

    def __init__(self, turn_s: float = TURN_S) -> None:
        self._turn_s = turn_s
        self.reset()

    def reset(self) -> None:
        self._lock = threading.Lock()
        self._waiting: deque[Wakeup] = deque()
        self._turn_ends_s: dict[Wakeup, float] = {}
        """The operations that are running, from the oldest to the newest."""

    @contextmanager
    def turn(self, timeout_s: float, stop: Stop) -> Iterator[float]:
        """Wait for a turn, or until `stop` is set, and yield what is left of `timeout_s`."""
        check_for_fork()
        own = Wakeup()
        arrived_s = SYSTEM.monotonic()
        waited_s = 0.0
        try:
            with stop.waking(own.wake):
                with self._lock:
                    self._waiting.append(own)
                while waited_s < timeout_s / 2 and not stop.is_set() and (delay_s := self._delay_s(own)) > 0:
                    own.sleep(min(delay_s, timeout_s / 2 - waited_s))
                    waited_s = min(SYSTEM.monotonic() - arrived_s, timeout_s / 2)
            self._move(own, runs=True)
            yield timeout_s - waited_s
        finally:
            self._move(own, runs=False)

    def _delay_s(self, own: Wakeup) -> float:
        """Return how long `own` has to wait, unless an operation ends before then."""
        with self._lock:
            if self._waiting[0] is not own:
                return inf
            ends_s = list(self._turn_ends_s.values())
        return ends_s[-AT_ONCE] - SYSTEM.monotonic() if len(ends_s) >= AT_ONCE else 0

    def _move(self, own: Wakeup, *, runs: bool) -> None:
        with self._lock:
            if self._turn_ends_s.pop(own, None) is None and own in self._waiting:
                self._waiting.remove(own)
            if runs:
                self._turn_ends_s[own] = SYSTEM.monotonic() + self._turn_s
            if self._waiting:
                self._waiting[0].wake()


ADMISSION = Admission()
after_fork(ADMISSION.reset)

"""What the threads of a supervisor wait with, in virtual time. A real lock would stop the simulation."""

from math import inf

from tests.proofs.simulation.runs.process import current


class Lock:
    def __init__(self):
        self._is_held = False
        self._waiters = []

    def __enter__(self):
        while self._is_held:
            self._waiters.append(current())
            current().sleep_until(inf)
        self._is_held = True

    def __exit__(self, *_):
        self._is_held = False
        while self._waiters:
            self._waiters.pop(0).wake()


class Wakeup:
    def __init__(self, clocks):
        self._clocks = clocks
        self._is_woken = False
        self._sleeper = None

    def wake(self, *_):
        self._is_woken = True
        if self._sleeper is not None:
            self._sleeper.wake()

    def sleep(self, timeout_s):
        if not self._is_woken:
            self._sleeper = current()
            self._clocks.sleep(timeout_s)
        self._is_woken = False
        self._sleeper = None


class Waker(Wakeup):
    """The sleep of the main thread, which is also where that thread stalls."""

    def __init__(self, clocks, net):
        super().__init__(clocks)
        self.stalled_until_s = 0.0
        self._net = net

    def sleep_until(self, at_s, *checkers):
        if not any(checker.unread for checker in checkers):
            self.sleep(at_s - self._clocks.boottime_s())
        while self._net.now_s < self.stalled_until_s:
            current().sleep_until(self.stalled_until_s)
        return {checker for checker in checkers if checker.unread}

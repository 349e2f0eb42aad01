"""Provides `Stop`, a cancellation flag that wakes the threads that wait on it."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from math import inf
from typing import Any


class Wakeup:
    """Interrupts one thread's current or next sleep.

    Signal handlers and finalizers may call `wake`, unlike `threading.Event.set`, which takes a lock.
    """

    def __init__(self) -> None:
        self._asleep = threading.Lock()
        self._asleep.acquire()

    def wake(self, *_: object) -> None:
        with suppress(RuntimeError):  # woken already
            self._asleep.release()

    def sleep(self, timeout_s: float) -> None:
        self._asleep.acquire(timeout=-1 if timeout_s == inf else max(0.0, timeout_s))


class Stop:
    """Like a `threading.Event` that is never cleared. It also counts as set once a parent is set.

    `set` takes no lock, so a signal handler or a finalizer may call it.
    """

    def __init__(self, *parents: Stop) -> None:
        self._is_set = False
        self._wakers: set[Callable[[], object]] = set()
        self._self_and_ancestors: list[Stop] = [
            self,
            *(stop for parent in parents for stop in parent._self_and_ancestors),
        ]

    def set(self) -> None:
        self._is_set = True
        for wake in self._wakers.copy():
            wake()

    def is_set(self) -> bool:
        return any(stop._is_set for stop in self._self_and_ancestors)

    @contextmanager
    def waking(self, wake: Callable[[], object]) -> Iterator[None]:
        """Make `set` call `wake`, which must not take a lock. Check `is_set` inside the block."""
        for stop in self._self_and_ancestors:
            stop._wakers.add(wake)
        try:
            yield
        finally:
            for stop in self._self_and_ancestors:
                stop._wakers.discard(wake)

    def wait(self, timeout_s: float = inf, *, until: Future[Any] | None = None) -> bool:
        """Sleep until the flag is set, the timeout expires, or `until` is done. Return `is_set()`."""
        wakeup = Wakeup()
        if until is not None:
            until.add_done_callback(wakeup.wake)
        with self.waking(wakeup.wake):
            if timeout_s > 0 and not self.is_set():
                wakeup.sleep(timeout_s)
        return self.is_set()

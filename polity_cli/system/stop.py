"""A request to stop, which wakes those who wait."""

import queue
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from math import inf
from typing import Any


class Stop:
    """Like a `threading.Event` that is never cleared. It also counts as set once a parent is set.

    `set` takes no lock, so a signal handler or a finalizer may call it.
    """

    def __init__(self, *parents: "Stop") -> None:
        self._is_set = False
        self._wakers: set[Callable[[], object]] = set()
        self._family: list[Stop] = [self, *(stop for parent in parents for stop in parent._family)]

    def set(self) -> None:
        self._is_set = True
        for wake in self._wakers.copy():
            wake()

    def is_set(self) -> bool:
        return any(stop._is_set for stop in self._family)

    @contextmanager
    def waking(self, wake: Callable[[], object]) -> Iterator[None]:
        """Have `set` call `wake`, which must take no lock either. Check `is_set` inside the block."""
        for stop in self._family:
            stop._wakers.add(wake)
        try:
            yield
        finally:
            for stop in self._family:
                stop._wakers.discard(wake)

    def wait(self, timeout_s: float = inf, *, until: Future[Any] | None = None) -> bool:
        """Sleep until the stop is set, the time is over, or the future is done. Returns `is_set`."""
        woken: queue.SimpleQueue[object] = queue.SimpleQueue()  # gevent may have replaced the class
        if until is not None:
            until.add_done_callback(woken.put)
        with self.waking(lambda: woken.put(None)), suppress(queue.Empty):
            if timeout_s > 0 and not self.is_set():
                woken.get(timeout=None if timeout_s == inf else timeout_s)
        return self.is_set()

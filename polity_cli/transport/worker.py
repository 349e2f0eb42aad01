"""A thread for calls that may take long."""

import threading
from collections.abc import Callable
from queue import SimpleQueue

from polity_cli.system.log import report_bug


class Worker:
    """Calls functions one after the other in a thread, which begins with the first one.

    The process does not wait for the thread when it ends.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._calls: SimpleQueue[Callable[[], object] | None] = SimpleQueue()
        self._thread: threading.Thread | None = None

    @property
    def waiting(self) -> int:
        """How many calls have not begun."""
        return self._calls.qsize()

    def call(self, work: Callable[[], object]) -> None:
        self._calls.put(work)
        if self._thread is None:
            self._thread = threading.Thread(target=self._work, name=self._name, daemon=True)
            self._thread.start()

    def stop(self) -> None:
        """End the thread after the calls that it has."""
        self._calls.put(None)

    def _work(self) -> None:
        while (work := self._calls.get()) is not None:
            try:
                work()
            except Exception:  # noqa: BLE001 - the next call may succeed
                report_bug()

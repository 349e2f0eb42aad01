"""The signals that ask a process to stop, and how services wait for them."""

import os
import queue
import signal
import threading
from collections.abc import Callable

from polity_cli.system.stop import Stop

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
"""The signals that ask a command to stop."""
_SERVICE_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)


def on_stop_signal(stop: Callable[[int], object], *more: int) -> None:
    """Call `stop(number)` in a background thread for each SIGINT, SIGTERM and signal in `more`.

    Later signals wait until `stop` returns.

    Python runs signal handlers in the main thread, between any two instructions. The main thread may be
    holding a lock just then, such as the lock of the `threading.Event` that it waits for, so a handler that
    sets the event would deadlock. Starting a thread takes locks too, but `SimpleQueue.put` is reentrant.
    """
    received: queue.SimpleQueue[int] = queue.SimpleQueue()

    def dispatch() -> None:
        while True:
            stop(received.get())

    threading.Thread(target=dispatch, name="stop-signals", daemon=True).start()
    for number in (*_SERVICE_STOP_SIGNALS, *more):
        signal.signal(number, lambda number, _: received.put(number))


class StopSignal(Stop):
    """Is set by SIGINT or SIGTERM. `number` is 0 until a signal arrives.

    A second signal makes the process exit immediately.
    """

    def __init__(self) -> None:
        super().__init__()
        self.number = 0
        for number in _SERVICE_STOP_SIGNALS:
            signal.signal(number, self._handle)

    def _handle(self, number: int, _: object) -> None:
        if self.number:
            os._exit(128 + number)
        self.number = number
        self.set()

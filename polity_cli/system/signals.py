"""The signals that ask a process to stop, and how services wait for them."""

import os
import queue
import signal
import threading
from collections.abc import Callable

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


class StopSignal:
    """Waits for SIGINT or SIGTERM. `number` is 0 until a signal arrives.

    A second signal makes the process exit immediately.
    """

    def __init__(self) -> None:
        self.number = 0
        self._received = threading.Event()
        on_stop_signal(self._handle)

    def _handle(self, number: int) -> None:
        if self.number:
            os._exit(128 + number)
        self.number = number
        self._received.set()

    def wait(self, seconds: float) -> bool:
        """Wait up to `seconds` for a signal, and return whether a signal has arrived."""
        return self._received.wait(seconds)

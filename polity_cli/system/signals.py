"""Signals that ask a process to end, and waiting for them."""

import _thread
import os
import signal
import threading
from collections.abc import Callable

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
"""The signals that ask a command to stop."""
_SERVICE_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)


def on_stop_signal(stop: Callable[[int], object]) -> None:
    """Call `stop` with the number of a signal that asks this process to end, in a thread of its own.

    Python runs signal handlers in the main thread, between any two instructions. If that thread waits for a
    `threading.Event`, it may be holding the event's lock, and a handler that sets the event would wait for
    ever.
    """
    for number in _SERVICE_STOP_SIGNALS:
        signal.signal(number, lambda number, _: _thread.start_new_thread(stop, (number,)) and None)


class StopSignal:
    """Waits for a signal that asks this process to end. `number` is 0 until one arrives.

    A second signal ends the process at once.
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
        """Wait for the signal, at most this long, and return whether it has arrived."""
        return self._received.wait(seconds)

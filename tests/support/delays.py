"""Delays a thread in the middle of a wait, as a busy machine does."""

import signal
import threading
import time

from polity_cli.system.stop import Stop

_TIMEOUT_S = 0.2


def ends_although_delayed(wait):
    """Whether `wait(timeout_s, stop)` ends without its stop, if a signal handler outlasts the timeout."""
    stop = Stop()
    before = signal.signal(signal.SIGUSR1, lambda *_: time.sleep(_TIMEOUT_S))
    timers = (
        threading.Timer(_TIMEOUT_S / 2, signal.pthread_kill, [threading.get_ident(), signal.SIGUSR1]),
        threading.Timer(20, stop.set),
    )
    for timer in timers:
        timer.start()
    try:
        wait(_TIMEOUT_S, stop)
    finally:
        for timer in timers:
            timer.cancel()
            timer.join()
        signal.signal(signal.SIGUSR1, before)
    return not stop.is_set()

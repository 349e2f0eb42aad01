"""Waits until a condition is true, with a time limit."""

from collections.abc import Callable

from polity_cli.errors import SerfTimeout
from polity_cli.system.clock import SYSTEM

# Poll quickly at first, then sleep for a twentieth of the time waited so far. Serf takes seconds to mark a
# node as failed, and each poll is work for the agents.
_MIN_PAUSE_S = 0.01
_MAX_PAUSE_S = 0.1
_PAUSE_FRACTION = 0.05


def wait_for[T](
    predicate: Callable[[], T], timeout_s: float, what: str, *, seen: Callable[[], str] | None = None
) -> T:
    """Call `predicate`, at least once, until it returns a true value, and return that value.

    Raises SerfTimeout after `timeout_s` seconds; the message includes `what` and the result of `seen`.
    Exceptions from `predicate` propagate.
    """
    started = SYSTEM.monotonic()
    deadline = started + timeout_s
    while not (value := predicate()):
        now = SYSTEM.monotonic()
        if now >= deadline:
            state = f"; {seen()}" if seen is not None else ""
            raise SerfTimeout(f"waited {timeout_s:g} s for {what}{state}")
        pause_s = min(_MAX_PAUSE_S, max(_MIN_PAUSE_S, (now - started) * _PAUSE_FRACTION))
        SYSTEM.sleep(min(pause_s, deadline - now))
    return value

"""Waits until a condition is true, with a time limit."""

import time
from collections.abc import Callable
from typing import TypeVar

from polity_cli.errors import SerfTimeout

T = TypeVar("T")

# Poll often at first, later after another twentieth of the time waited so far. Serf takes seconds to call a
# node failed, and each poll costs the agents something.
_SHORTEST_S = 0.01
_LONGEST_S = 0.1
_FRACTION = 0.05


def wait_for(
    predicate: Callable[[], T], timeout_s: float, what: str, *, seen: Callable[[], str] | None = None
) -> T:
    """Call `predicate`, at least once, until it returns a true value, and return that value.

    Raises SerfTimeout after `timeout_s` seconds; its text names `what` and the state that `seen` returns.
    Exceptions of `predicate` end the wait.
    """
    started = time.monotonic()
    deadline = started + timeout_s
    while not (value := predicate()):
        now = time.monotonic()
        if now >= deadline:
            state = f"; {seen()}" if seen is not None else ""
            raise SerfTimeout(f"waited {timeout_s:g} s for {what}{state}")
        pause_s = min(_LONGEST_S, max(_SHORTEST_S, (now - started) * _FRACTION))
        time.sleep(min(pause_s, deadline - now))
    return value

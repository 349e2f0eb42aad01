"""Lets code at any layer state what it is waiting for, so that a command can show it on a terminal.

Nothing is recorded until a thread calls `observe_this_thread`, which the library and the daemons never do.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from threading import get_ident

from polity_cli.system.clock import SYSTEM


class StatedWait:
    """A wait in progress. `what` follows the words "waiting for", and may be updated."""

    def __init__(self, what: str) -> None:
        self.what = what
        self.started_s = SYSTEM.monotonic()


_waits: list[StatedWait] = []
"""The waits of the observed thread, with the innermost last."""
_observed_thread: int | None = None


@contextmanager
def waiting_for(what: str) -> Iterator[StatedWait]:
    """Mark a block, or a decorated function, as a wait for `what`, such as "the Serf agent"."""
    wait = StatedWait(what)
    if get_ident() != _observed_thread:
        yield wait
        return
    _waits.append(wait)
    try:
        yield wait
    finally:
        _waits.remove(wait)


def observe_this_thread() -> None:
    """Record the waits of the calling thread from now on. Those of background threads delay no one."""
    global _observed_thread

    _observed_thread = get_ident()


def innermost_wait(min_age_s: float) -> str | None:
    """Return what the observed thread waits for, ignoring recent waits. Any thread may call this."""
    latest_s = SYSTEM.monotonic() - min_age_s
    return next((wait.what for wait in reversed(_waits.copy()) if wait.started_s <= latest_s), None)

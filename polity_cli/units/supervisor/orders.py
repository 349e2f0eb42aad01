"""What a command on the same node may ask of a supervisor. `control.py` carries these orders."""

from collections.abc import Callable
from typing import NamedTuple

from polity_cli.system.stop import Stop


class Replace(NamedTuple):
    """Execute `command` in place of the supervisor. A trial of that command has taken `start_s`.

    `restart_cause` says why the members must restart, if they must. The other fields are of the new line.
    """

    command: tuple[str, ...]
    start_s: float
    lease_s: int
    seats: int = 1
    fence: str | None = None
    restart_cause: str = ""


class Unmanage:
    """Give up role and lock, and leave the members running. No other node may have the tie."""


class StepDown:
    """End the term as after a person's stop, unless the work is pinned. A later pin then comes too late."""


AnyOrder = Replace | Unmanage | StepDown


class OrderInbox:
    """Holds one order at a time. `wake` tells the supervisor of it, and must not block."""

    def __init__(self) -> None:
        self.pending: AnyOrder | None = None
        self.wake: Callable[[], object] = lambda: None
        self._finished = Stop()
        self._error = ""

    def submit(self, order: AnyOrder) -> str:
        """Wait for the supervisor, and return why it has failed, or "". A replacement ends this thread."""
        finished = self._finished = Stop()
        self.pending = order
        self.wake()
        finished.wait()
        return self._error

    def finish(self, error: str = "") -> None:
        self.pending = None
        self._error = error
        self._finished.set()

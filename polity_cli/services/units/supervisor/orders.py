"""Defines the requests that a local command can send to a supervisor. `control.py` transports them.

Identifiers call such a request an `order`.
"""

from collections.abc import Callable
from typing import NamedTuple

from polity_cli.system.stop import Stop


class Replace(NamedTuple):
    """A request to execute `command` in place of the supervisor.

    `start_s` is how long a test run of the command took. `restart_cause` is why the resources must restart,
    or empty. The other fields come from the new definition.
    """

    command: tuple[str, ...]
    start_s: float
    lease_s: int
    seats: int = 1
    fence: str | None = None
    restart_cause: str = ""


class Unmanage:
    """A request to release role and lock but leave the resources running. There must be no standby."""


class StepDown:
    """A request to end the term as if an operator had stopped the service.

    It is refused while the service is pinned. A pin that arrives afterwards does not prevent the stop.
    """


type AnyOrder = Replace | Unmanage | StepDown


class OrderInbox:
    """Holds one request at a time. `wake` notifies the supervisor, and must not block."""

    def __init__(self) -> None:
        self.pending: AnyOrder | None = None
        self.wake: Callable[[], object] = lambda: None
        self._finished = Stop()
        self._error = ""

    def submit(self, order: AnyOrder) -> str:
        """Submit a request, and return its error or "". After a successful reload this never returns."""
        finished = self._finished = Stop()
        self.pending = order
        self.wake()
        finished.wait()
        return self._error

    def finish(self, error: str = "") -> None:
        self.pending = None
        self._error = error
        self._finished.set()

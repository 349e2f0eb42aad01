"""Queues a process's surplus waiters for a role in memory.

Waiting in the cluster's queue takes a thread and several open files. A process therefore has only one waiter
per seat there. When that one has won or given up, the next joins the end of the cluster's queue, so other
nodes get their turns.

A signal handler may interrupt any method, and use the list itself. There is therefore no lock: each step is
one atomic list operation.
"""

from contextlib import suppress

from polity_cli.errors import PolityError


class WaitList[W]:
    """The waiters in their order of arrival. Only those in `front` contact the voters."""

    def __init__(self, seats: int) -> None:
        self.waiters: list[W] = []
        self.last_cause: PolityError | None = None
        """Why the role was unavailable when a waiter last left the front."""
        self._seats = seats

    @property
    def front(self) -> list[W]:
        return self.waiters[: self._seats]

    def add(self, waiter: W) -> None:
        if not self.waiters:
            self.last_cause = None  # it may be hours old
        self.waiters.append(waiter)

    def discard(self, waiter: W) -> None:
        with suppress(ValueError):
            self.waiters.remove(waiter)

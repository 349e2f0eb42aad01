"""Represents an interval of Lamport times (Lamport, 1978), which Serf uses to timestamp events.

Lamport times order the events that one agent has seen. They decrease when an agent restarts. So they can
place events in a window, but must never decide who holds a role; ballots and terms decide that.
"""

from typing import override


class LamportWindow:
    """A closed interval of Lamport times. Not thread-safe.

    Use `time in window` to test whether a time lies inside. Lamport times can decrease when an agent
    restarts, so never use them to decide who holds a role.

    Args:
        *times: The times that the window initially includes. Without any, it is empty.

    Attributes:
        first: The earliest time, or None if the window is empty.
        last: The latest time, or None if the window is empty.
    """

    __slots__ = ("first", "last")

    def __init__(self, *times: int) -> None:
        self.first: int | None = None
        self.last: int | None = None
        for time in times:
            self.witness(time)

    def witness(self, time: int) -> None:
        """Extend the window to include `time`."""
        self.first = time if self.first is None else min(self.first, time)
        self.last = time if self.last is None else max(self.last, time)

    def before(self, time: int) -> bool:
        """Return whether `time` is before the window. The result is False for an empty window."""
        return self.first is not None and time < self.first

    def after(self, time: int) -> bool:
        """Return whether `time` is after the window. The result is False for an empty window."""
        return self.last is not None and time > self.last

    def __contains__(self, time: int) -> bool:
        return self.first is not None and not self.before(time) and not self.after(time)

    @override
    def __repr__(self) -> str:
        return f"LamportWindow({'' if self.first is None else f'{self.first}, {self.last}'})"

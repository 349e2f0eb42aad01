"""An interval of Lamport times (Lamport, 1978), with which Serf stamps its events.

Lamport times order the events that one agent has seen. They decrease when an agent restarts. So they can
place events in a window, but must never decide who holds a role; ballots and terms decide that.
"""


class LamportWindow:
    """A closed interval of times, which is empty at first. Not thread-safe."""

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
        """True if `time` is before the window; False if the window is empty."""
        return self.first is not None and time < self.first

    def after(self, time: int) -> bool:
        """True if `time` is after the window; False if the window is empty."""
        return self.last is not None and time > self.last

    def __contains__(self, time: int) -> bool:
        return self.first is not None and not self.before(time) and not self.after(time)

    def __repr__(self) -> str:
        return f"LamportWindow({'' if self.first is None else f'{self.first}, {self.last}'})"

"""What polity asks of a fence. The defaults are those of a fence that does nothing on the node."""

from typing import NamedTuple

from polity_cli.run.job import Bounds


class Cover(NamedTuple):
    """The latest confirmation of a work lock, by `boottime_s`, the lock's bounds and the fence's time-out."""

    confirmed_s: float
    bounds: Bounds
    timeout_s: int


class Fencing:
    """One fence, for one tie."""

    lapses = True
    """Whether the work lock of a silent node ends by itself."""

    # For the supervisor

    def timeout_s(self) -> int:
        """Return how long a reset takes; 0 if there is none. Raises Unfit if the fence is unusable now."""
        return 0

    def lock_bounds(self, role: Bounds, timeout_s: int) -> Bounds:
        """Return the bounds of the work lock, which must outlast the work of a silent node."""
        return role

    def arm(self, cover: Cover) -> None:
        """Put the fence in force, before any member starts. Raises Unfit, OSError."""

    def extend(self, cover: Cover) -> None:
        """Move the fence's deadline after a confirmation of the lock. Raises Unfit, OSError."""

    def disarm(self) -> None:
        """Take the fence out of force, if it is in force."""

    def armed_timeout_s(self) -> int:
        """Return the time-out with which the fence is armed, perhaps by an earlier supervisor; else 0."""
        return 0

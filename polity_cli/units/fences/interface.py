"""Defines the interface of a fence. The default methods do nothing on the node."""

from collections.abc import Iterator
from typing import NamedTuple

from polity_cli.run.job import Bounds
from polity_cli.system import systemd
from polity_cli.wire.managed_services import ServiceProblem


class FenceTiming(NamedTuple):
    """The latest confirmation of a work lock, by `boottime_s`, the lock's bounds and the fence's time-out."""

    confirmed_s: float
    bounds: Bounds
    timeout_s: int


class Fencing:
    """One fence, for one tie."""

    lapses = True
    """Whether the work lock of a silent node ends by itself."""

    # For `add`, `remove` and the inspection

    def check_new(self) -> None:
        """Raise Unfit if a tie must not begin to rely on the fence on this node."""

    def problems(self) -> Iterator[ServiceProblem]:
        """Yield what is wrong with the fence of a standing tie. Raises Unfit, OSError."""
        yield from ()

    def shared_units(self) -> dict[str, str]:
        """Return the text of each unit that must run before the supervisor, by its name.

        All ties with this fence share these units, and the last one removes them.
        """
        return {}

    def shared_files(self) -> dict[str, str]:
        """Return the texts of `shared_units` by their paths."""
        return {f"{systemd.FOLDER}/{unit}": text for unit, text in self.shared_units().items()}

    def stop_without_quorum(self, role: Bounds) -> str:
        """Say how long a stop may take, in words that follow "without a quorum,"."""
        kill = f"the service has {role.kill_grace_s:g} s to stop before it is killed"
        return f"{kill}, and another node may start it after about {role.lease_s - role.grace_s:g} s"

    # For the supervisor

    def timeout_s(self) -> int:
        """Return how long a reset takes; 0 if there is none. Raises Unfit if the fence is unusable now."""
        return 0

    def lock_bounds(self, role: Bounds, timeout_s: int) -> Bounds:
        """Return the bounds of the work lock, which must outlast the work of a silent node."""
        return role

    def arm(self, timing: FenceTiming) -> None:
        """Put the fence in force, before any member starts. Raises Unfit, OSError."""

    def extend(self, timing: FenceTiming) -> None:
        """Move the fence's deadline after a confirmation of the lock. Raises Unfit, OSError."""

    def disarm(self) -> None:
        """Take the fence out of force, if it is in force."""

    def armed_timeout_s(self) -> int:
        """Return the time-out with which the fence is armed, perhaps by an earlier supervisor; else 0."""
        return 0

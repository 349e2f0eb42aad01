"""Defines the interface of a fence. The default methods do nothing on the node."""

from collections.abc import Iterator
from typing import NamedTuple

from polity_cli.core.wire.managed_services import ServiceProblem
from polity_cli.roles.run.spec import Bounds
from polity_cli.system import systemd


class FenceTiming(NamedTuple):
    """When a work lock was last confirmed (by `boottime_s`), the lock's bounds, and the fence's timeout."""

    confirmed_s: float
    bounds: Bounds
    timeout_s: int


class Fencing:
    """The base class of the fences. Each instance belongs to one managed service."""

    lapses = True
    """Whether the work lock of an unreachable node expires automatically."""

    # For `add`, `remove` and the inspection

    def check_new(self) -> None:
        """Raise Unfit if a service must not start using this fence on this node."""

    def problems(self) -> Iterator[ServiceProblem]:
        """Yield the problems with the fence of an existing service. Raises Unfit, OSError."""
        yield from ()

    def shared_units(self) -> dict[str, str]:
        """Return the text of each unit that must run before the supervisor, by its name.

        All services with this fence share these units, which are removed with the last such service.
        """
        return {}

    def shared_files(self) -> dict[str, str]:
        """Return the texts of `shared_units` by their paths."""
        return {f"{systemd.FOLDER}/{unit}": text for unit, text in self.shared_units().items()}

    def stop_without_quorum(self, role: Bounds) -> str:
        """Return a description of how long a stop may take, worded to follow "without a quorum,"."""
        kill = f"the service has {role.kill_grace_s:g} s to stop before it is killed"
        return f"{kill}, and another node may start it after about {role.lease_s - role.grace_s:g} s"

    # For the supervisor

    def timeout_s(self) -> int:
        """Return how long a reset takes, or 0 if this fence does not reset the node.

        Raises Unfit if the fence is currently unusable.
        """
        return 0

    def lock_bounds(self, role: Bounds, timeout_s: int) -> Bounds:
        """Return the bounds of the work lock, which must outlast the service on an unreachable node."""
        return role

    def arm(self, timing: FenceTiming) -> None:
        """Activate the fence before any resource starts. Raises Unfit, OSError."""

    def extend(self, timing: FenceTiming) -> None:
        """Extend the fence's deadline after the work lock has been confirmed. Raises Unfit, OSError."""

    def disarm(self) -> None:
        """Deactivate the fence if it is active."""

    def armed_timeout_s(self) -> int:
        """Return the timeout with which this or an earlier supervisor armed the fence, or 0 if unarmed."""
        return 0

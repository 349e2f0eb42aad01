"""Defines the resources and options that `polity service add` has assigned to a role.

A service's *resources* are its units and virtual IPs.
"""

import os
import re
from math import inf
from typing import NamedTuple

from polity_cli.core.wire.fence import Fence
from polity_cli.errors import Unfit

SHORTEST_LEASE_S = 3
"""The minimum --lease for a service with units.

systemd's timers may be a quarter of a second late, and killing a service needs a shell and `systemctl`.
"""
SHUTDOWN_STOP_S = 600.0
"""The stop timeout of a unit that has none, during a system shutdown or after another unit has failed."""
FAILED_STOP_S = 60.0
"""The stop timeout of a unit that has none and may itself have failed, unless --stop-timeout is given."""


def is_mount(unit: str) -> bool:
    return unit.endswith(".mount")


def mount_unit_of(path: str) -> str:
    """Return the name of the unit for a mount point, escaped as by `systemd-escape --path`."""
    inner = os.fsencode(os.path.normpath(path).strip("/"))
    escaped = re.sub(rb"^\.|[^\w:./]", lambda special: b"\\x%02x" % ord(special[0]), inner).decode()
    return f"{escaped.replace('/', '-') or '-'}.mount"


class Definition(NamedTuple):
    """The resources and options of a managed service.

    The `addresses` start first, and then the `units` in order. An option that was not given is None.
    """

    role: str
    units: tuple[str, ...]
    addresses: tuple[str, ...] = ()
    fence: str | None = None
    stop_timeout_s: float | None = None
    restarts: int | None = None
    interfaces: tuple[str, ...] = ()
    """One network interface for all addresses, or one for each."""
    prefer: str | None = None
    local: tuple[str, ...] = ()
    """The units and storage layers that the user has declared harmless on several nodes at once."""
    is_never_paused: bool = False

    @property
    def mounts(self) -> list[str]:
        return [unit for unit in self.units if is_mount(unit)]

    @property
    def services(self) -> list[str]:
        return [unit for unit in self.units if not is_mount(unit)]

    @property
    def before_mounts(self) -> list[str]:
        """The services listed before the last mount. A mount may need them, so they must stop after it."""
        if not self.mounts:
            return []
        earlier = self.units[: self.units.index(self.mounts[-1])]
        return [unit for unit in earlier if not is_mount(unit)]

    @property
    def disk_layers(self) -> list[str]:
        """The mounts, and the services before them."""
        return [unit for unit in self.units if is_mount(unit) or unit in self.before_mounts]

    @property
    def servers(self) -> list[str]:
        """The services that use the data: all except those that a mount may need."""
        return [unit for unit in self.services if unit not in self.before_mounts]

    def is_local(self, name: str) -> bool:
        """Return whether --local names this unit or layer, perhaps without .service or by its mount point."""
        return any(
            name in (given, mount_unit_of(given) if given.startswith("/") else f"{given}.service")
            for given in self.local
        )

    def mounts_before(self, unit: str) -> list[str]:
        """Return the mounts without which a listed unit must not run."""
        return [earlier for earlier in self.units[: self.units.index(unit)] if is_mount(earlier)]

    @property
    def resources(self) -> tuple[str, ...]:
        return *self.addresses, *self.units

    def has_any_of(self, *resources: str) -> bool:
        """Return whether the service has any of these units or addresses. Prefix lengths are ignored."""
        own = {resource.partition("/")[0] for resource in self.resources}
        return any(resource.partition("/")[0] in own for resource in resources)

    @property
    def text(self) -> str:
        """The resources as a comma-separated list, for messages."""
        return ", ".join(self.resources)

    @property
    def is_plain(self) -> bool:
        """Whether this is a single service unit, with no virtual IP, `--fence` or `--stop-timeout`.

        The standbys of such a service may run a version that ignores the work lock and waits only for the
        role.
        """
        has_options = bool(self.addresses) or self.fence is not None or self.stop_timeout_s is not None
        return len(self.units) <= 1 and not self.mounts and not has_options

    @property
    def fence_kind(self) -> Fence:
        """The configured fence. Raises Unfit for an unknown one, which a later version may have stored."""
        try:
            return Fence.NONE if self.fence is None else Fence(self.fence)
        except ValueError:
            raise Unfit(
                f"{self.role} uses the fence {self.fence!r}, which this version of polity does not support",
                hint="upgrade polity on this node",
            ) from None

    @property
    def is_fenced(self) -> bool:
        return self.fence not in (None, Fence.NONE)

    def fences(self, unit: str) -> bool:
        """Return whether the fence prevents this unit from doing harm on an unreachable node."""
        return unit in self.disk_layers if self.fence == Fence.DISK else self.is_fenced

    @property
    def wait_limit_s(self) -> float:
        """How long a stop may take while the node has a quorum. This does not apply to a plain service."""
        return inf if self.stop_timeout_s is None else self.stop_timeout_s

"""Maps each value of `--fence` to its implementation."""

from polity_cli.core.wire.fence import Fence
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.fences.disk import DiskFence
from polity_cli.services.units.fences.interface import Fencing
from polity_cli.services.units.fences.manual import ManualFence
from polity_cli.services.units.fences.none import NoFence
from polity_cli.services.units.fences.watchdog import Watchdog, WatchdogFence
from polity_cli.services.units.managed_service import ManagedService


def fences_of(service: ManagedService) -> dict[Fence, Fencing]:
    """Return every fence for this service. An earlier definition may have left any of them armed."""
    return {
        Fence.DISK: DiskFence(),
        Fence.WATCHDOG: WatchdogFence(Watchdog(service.stem)),
        Fence.MANUAL: ManualFence(),
        Fence.NONE: NoFence(),
    }


def fence_of(service: ManagedService, definition: Definition) -> Fencing:
    """Return the fence that a definition selects. Raises Unfit for an unknown one."""
    return fences_of(service)[definition.fence_kind]


def shared_files(service: ManagedService) -> list[str]:
    """Return the paths of the unit files of all fences. These files are shared between services."""
    return [*fence.shared_files() for fence in fences_of(service).values()]

"""Maps each value of `--fence` to its implementation."""

from polity_cli.units.definition import Definition
from polity_cli.units.fences.disk import DiskFence
from polity_cli.units.fences.interface import Fencing
from polity_cli.units.fences.manual import ManualFence
from polity_cli.units.fences.none import NoFence
from polity_cli.units.fences.watchdog import Watchdog, WatchdogFence
from polity_cli.units.tie import ManagedService
from polity_cli.wire.fence import Fence


def fences_of(tie: ManagedService) -> dict[Fence, Fencing]:
    """Return each fence for this tie. An earlier line of the tie may have left any of them armed."""
    return {
        Fence.DISK: DiskFence(),
        Fence.WATCHDOG: WatchdogFence(Watchdog(tie.stem)),
        Fence.MANUAL: ManualFence(),
        Fence.NONE: NoFence(),
    }


def fence_of(tie: ManagedService, definition: Definition) -> Fencing:
    """Return the fence that a line names. Raises Unfit for an unknown one."""
    return fences_of(tie)[definition.fence_kind]


def shared_files(tie: ManagedService) -> list[str]:
    """Return the paths of all fences' units, which belong to no single tie."""
    return [path for fence in fences_of(tie).values() for path in fence.shared_files()]

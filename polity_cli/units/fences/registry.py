"""Lists the fences."""

from polity_cli.units.definition import Fence
from polity_cli.units.fences.interface import Fencing
from polity_cli.units.fences.manual import ManualFence
from polity_cli.units.fences.none import NoFence
from polity_cli.units.fences.watchdog import Watchdog, WatchdogFence
from polity_cli.units.tie import Tie


def fences_of(tie: Tie) -> dict[Fence, Fencing]:
    """Return each fence for this tie. An earlier line of the tie may have left any of them armed."""
    return {
        Fence.WATCHDOG: WatchdogFence(Watchdog(tie.stem)),
        Fence.MANUAL: ManualFence(),
        Fence.NONE: NoFence(),
    }

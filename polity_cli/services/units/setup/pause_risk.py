"""Warns when a shared disk relies on a watchdog that would stop if its virtual machine were paused."""

from collections.abc import Iterator

from polity_cli.core.wire.fence import Fence
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins.neighbours import Advice
from polity_cli.services.units.fences import watchdog_devices
from polity_cli.services.units.resources.mounts import Mount


def advice_on_pauses(definition: Definition) -> Iterator[Advice]:
    """Yield advice if a pause of this machine could damage a disk of the service. Raises Unfit."""
    if definition.fence != Fence.WATCHDOG or not watchdog_devices.is_virtual():
        return
    on_disks = [unit for unit in definition.mounts if Mount.of(unit).has_disk]
    if on_disks:
        yield Advice(
            "pausing this virtual machine also stops its watchdog. After a pause longer than the lease, two "
            f"nodes would write to {', '.join(on_disks)}, which can destroy the file system",
            "use --fence disk, or --fence manual if the disk has neither SCSI reservations nor DRBD. Until "
            "then, drain the node before a snapshot, a suspend or a migration",
        )

"""Chooses the kind of storage for a service: a shared disk or a DRBD mirror."""

from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources import disks
from polity_cli.services.units.storage.interface import Storage
from polity_cli.services.units.storage.mirror import resources
from polity_cli.services.units.storage.mirror.storage import MirrorStorage
from polity_cli.services.units.storage.shared import SharedDisks
from polity_cli.system import systemd


def storage_of(definition: Definition) -> Storage:
    """Return the storage below the mounts, whichever fence is configured. May hang. Raises Unfit."""
    mirrored: set[str] = set()
    for state in systemd.show(definition.mounts, ["What"]):
        mirrored.update(resources.devices_below(disks.path_of(state["What"])))
    return MirrorStorage(definition, sorted(mirrored)) if mirrored else SharedDisks(definition)

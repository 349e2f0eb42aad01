"""Chooses the kind of storage for a tie."""

from polity_cli.units.definition import Definition
from polity_cli.units.storage.interface import Storage
from polity_cli.units.storage.shared import SharedDisks


def storage_of(definition: Definition) -> Storage:
    """Return the storage below the mounts, whichever fence the line has. May hang. Raises Unfit."""
    return SharedDisks(definition)

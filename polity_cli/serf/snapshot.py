"""Reads the addresses in Serf's snapshot, the log in which the agent notes which nodes came and went."""

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


class SerfSnapshot(NamedTuple):
    """The last address of each node by its name, and the addresses of the nodes that were still `alive`."""

    addresses: dict[str, str]
    alive: list[str]


def read_snapshot(path: str) -> SerfSnapshot:
    """Parse a snapshot, treating a missing file as empty. Serf drops departed nodes when it compacts it."""
    addresses: dict[str, str] = {}
    gone = set()
    with suppress(OSError):
        for line in Path(path).read_text(errors="replace").splitlines():
            kind, _, rest = line.partition(": ")
            if kind == "alive":
                name, _, address = rest.rpartition(" ")
                addresses[name] = address
                gone.discard(name)
            elif kind == "not-alive":
                gone.add(rest)
    return SerfSnapshot(addresses, [address for name, address in addresses.items() if name not in gone])

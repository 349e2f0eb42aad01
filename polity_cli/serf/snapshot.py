"""Reads Serf's snapshot, the log in which the agent notes which nodes came and went."""

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


class SerfSnapshot(NamedTuple):
    """The last address of each node by its name, and the addresses of the nodes that were still `alive`."""

    addresses: dict[str, str]
    alive: list[str]
    shared_events_with: set[str]
    """The nodes that Serf has met since it last reset the snapshot. Empty if it noted no user event."""


def read_snapshot(path: str, *, rejoin_after_leave: bool = False) -> SerfSnapshot:
    """Parse a snapshot, treating a missing file as empty. Serf drops departed nodes when it compacts it."""
    addresses: dict[str, str] = {}
    gone = set()
    met = set()
    has_event = False
    with suppress(OSError):
        for line in Path(path).read_text(errors="replace").splitlines():
            kind, _, rest = line.partition(": ")
            if kind == "alive":
                name, _, address = rest.rpartition(" ")
                addresses[name] = address
                gone.discard(name)
                met.add(name)
            elif kind == "not-alive":
                gone.add(rest)
            elif kind == "event-clock":
                has_event = rest != "0"
            elif kind == "leave" and not rejoin_after_leave:
                met.clear()
                has_event = False
    alive = [address for name, address in addresses.items() if name not in gone]
    return SerfSnapshot(addresses, alive, met if has_event else set())

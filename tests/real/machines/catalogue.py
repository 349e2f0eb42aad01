"""Lists the scenarios.

Each module of events has a table `EVENTS`, from a subclass of `MachineScenario` to its events.
"""

from collections.abc import Sequence
from typing import Any

from tests.real.machines import double_mount, events, lio, mirror, mirror_disks, nfs, san_events

_TABLES: list[dict[Any, Any]] = [
    events.EVENTS,
    nfs.EVENTS,
    san_events.EVENTS,
    lio.EVENTS,
    double_mount.EVENTS,
    mirror.EVENTS,
    mirror_disks.EVENTS,
]

NAMES = {
    f"{recipe.__name__.lower()}/{event.__name__.replace('_', '-')}": (recipe, event)
    for table in _TABLES
    for recipe, its_events in table.items()
    for event in its_events
}


def matching(words: Sequence[str]) -> list[str]:
    """Returns the names that equal a word, or have one as their half."""
    return [name for name in NAMES if {name, *name.split("/")}.intersection(words)]


def part_of(words: Sequence[str], part: int | None) -> list[str]:
    """Returns the first or the second half of the matching names, or without a part all of them."""
    names = matching(words)
    if part is None:
        return names
    middle = (len(names) + 1) // 2
    return names[:middle] if part == 1 else names[middle:]

"""Builds a `Record` from the status line that an older supervisor shows in `systemctl status`.

Those supervisors have no record socket. The strings here match their output, so they must not change.
"""

import re

from polity_cli.core.operations.seats import split_seat
from polity_cli.services.units.supervisor.record import Mode, Record

_REPLACES = "replaces its program"
_WAS_STOPPED = "was stopped, so this node does not stand by until `systemctl start` or a boot"
_RUNS = re.compile(r"runs .*? for (?P<seat>.*) \(term \d+\)(?P<pinned>, pinned)?")
_MODES_BY_PREFIX = {
    "standing by": Mode.STANDING_BY,
    "does not stand by": Mode.UNFIT,
    "adopts ": Mode.ADOPTING,
    "holds ": Mode.AWAITING_LOCK,
    "runs ": Mode.RUNNING,
    "has let go of ": Mode.LET_GO,
}


def record_in(status: str, role: str | None) -> Record | None:
    """Return the record of the supervisor of `role`, or None while it replaces itself."""
    if status == _REPLACES:
        return None
    if status.endswith(_WAS_STOPPED):
        return Record(Mode.STOPPED, status)
    if status.startswith("blocked"):
        _, _, left = status.partition(": ")
        return Record(Mode.BLOCKED, status, left=left, is_unchecked="cannot check" in left)
    if runs := _RUNS.fullmatch(status):
        seat = 1 if runs["seat"] == role else split_seat(runs["seat"])[1]
        return Record(Mode.PINNED if runs["pinned"] else Mode.RUNNING, status, seat=seat)
    for prefix, mode in _MODES_BY_PREFIX.items():
        if status.startswith(prefix):
            return Record(mode, status, is_waiting=mode is Mode.STANDING_BY)
    return Record(None, status)

"""Remembers a `polity leave` for the next detached agent, because a restart of Serf drops the node's tags.

A leave lasts only until the machine or its container restarts. Otherwise a group whose shutdown hooks run
`polity leave` would come back with no node that can win an election.

The file has the stage, the boot ID and the start time of process 1, because containers share their host's
boot ID. The start time is optional, because /proc may hide that process.
"""

from contextlib import suppress
from enum import StrEnum
from pathlib import Path

from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.system import files
from polity_cli.system.clock import boot_id
from polity_cli.system.process_stat import stat_field

_START_TIME_FIELD = 22


class LeaveStage(StrEnum):
    """How far a leave has got. A node that has WITHDRAWN has also deleted its voter tag."""

    STAYING = "staying"
    LEAVING = "leaving"
    WITHDRAWN = "withdrawn"


class LeaveRecord:
    """A file that exists while the node is leaving. If the disk fails, only the tags preserve the leave."""

    def __init__(self, settings: Settings, node: str) -> None:
        self._path = Path(file_of(settings.state_dir, settings.namespace, node, "leave"))

    def read(self) -> LeaveStage | None:
        """Return the stage, which is STAYING after a restart, or None if nothing is recorded."""
        try:
            stage, _, rest = self._path.read_text().partition(" ")
            boot, _, recorded_start = rest.partition("\n")
            start = _start_of_init()
            if boot != boot_id() or (start and recorded_start and start != recorded_start):
                return LeaveStage.STAYING
            return LeaveStage(stage)
        except OSError, ValueError:
            return None

    def write(self, stage: LeaveStage) -> None:
        with suppress(OSError):
            if stage is LeaveStage.STAYING:
                self._path.unlink()
                return
            data = f"{stage} {boot_id()}\n{_start_of_init()}".encode()
            if self.read() is None or self._path.read_bytes() != data:
                files.replace(str(self._path), data, 0o600)


def _start_of_init() -> str:
    """Return when process 1 started, or "". It counts from the boot, so setting the clock has no effect."""
    with suppress(OSError):
        return str(stat_field(1, _START_TIME_FIELD))
    return ""

"""Remembers a `polity leave` for the next detached agent, because a restart of Serf drops the node's tags.

A leave lasts only until the machine reboots. Otherwise a group whose shutdown hooks run `polity leave` would
come back with no node that can win an election.
"""

from contextlib import suppress
from enum import StrEnum
from pathlib import Path

from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.system import files
from polity_cli.system.clock import boot_id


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
        """Return the stage, which is STAYING after a reboot, or None if nothing is recorded."""
        try:
            stage, _, boot = self._path.read_text().partition(" ")
            return LeaveStage(stage) if boot == boot_id() else LeaveStage.STAYING
        except (OSError, ValueError):
            return None

    def write(self, stage: LeaveStage) -> None:
        with suppress(OSError):
            if stage is LeaveStage.STAYING:
                self._path.unlink()
            elif stage is not self.read():
                files.replace(str(self._path), f"{stage} {boot_id()}".encode(), 0o600)

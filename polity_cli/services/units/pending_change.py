"""Records a change to a running service until the change is known to work.

`polity service add` writes the record before it changes the definition. The supervisor deletes it once the
service is stable. If the service fails first, the supervisor runs `setup/rollback.py`, which restores the
previous definition and stores the result here. The record is in /run, so a reboot makes a change final.

A change that adopts running resources is pending only while `add` runs; see `setup/failed_adoption.py`.
"""

import json
import os
from contextlib import suppress
from typing import NamedTuple

from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.system import processes, unit_files


class PendingChange(NamedTuple):
    """A new definition, and what is needed to undo it."""

    command: list[str]
    """The supervisor's new command."""
    previous_command: list[str]
    """Empty if polity did not manage the service before."""
    running: list[str]
    """The units and addresses that were already running before the change."""
    restarts: bool
    """Whether the change restarts the service. Its rollback then does so too."""
    add_pid: int = 0
    """The process of `polity service add`, which reports a failure if it is still waiting."""
    failure: str = ""
    """Why the change failed. This is set when the rollback begins."""
    rollback_error: str = ""
    """Why the rollback has not been completed."""

    @property
    def supervisor_command(self) -> SupervisorCommand:
        return SupervisorCommand.of(self.command)

    @property
    def previous_supervisor_command(self) -> SupervisorCommand:
        return SupervisorCommand.of(self.previous_command)

    @property
    def added_units(self) -> list[str]:
        """The units that the change brings into the service group."""
        kept = self.previous_supervisor_command.units if self.previous_command else self.running
        return [unit for unit in self.supervisor_command.units if unit not in kept]

    @property
    def adopted(self) -> list[str]:
        """The resources that a rollback would leave running unmanaged."""
        if not self.previous_command:
            return self.running
        return [] if self.restarts else [unit for unit in self.added_units if unit in self.running]

    @property
    def must_stay_healthy(self) -> bool:
        """Whether the health check has no reason to fail, because nothing that it tests is starting."""
        if self.restarts or not self.previous_command:
            return False
        return all(unit in self.running for unit in self.added_units)

    def leads_to(self, command: SupervisorCommand) -> bool:
        """Return whether `command` is the new definition. The program is ignored, as its path may vary."""
        return (command.options, command.units) == (
            self.supervisor_command.options,
            self.supervisor_command.units,
        )


def read(service: ManagedService) -> PendingChange | None:
    """Return the record of a service, if it has one. Keys from later versions are ignored."""
    try:
        fields = json.loads(unit_files.read(_path(service)))
        return PendingChange(**{name: fields[name] for name in PendingChange._fields if name in fields})
    except ValueError, TypeError:
        return None


def is_add_waiting(service: ManagedService) -> bool:
    """Return whether there is a record, and the command that wrote it is still running."""
    change = read(service)
    return change is not None and processes.is_running(change.add_pid)


def as_file(service: ManagedService, change: PendingChange) -> dict[str, str]:
    """Return the path and text of the record, as in `FileChanges.written`."""
    return {_path(service): json.dumps(change._asdict())}


def write(service: ManagedService, change: PendingChange) -> None:
    """Store the record. Raises Unfit."""
    unit_files.apply(unit_files.FileChanges(as_file(service, change), []))


def delete(service: ManagedService) -> None:
    with suppress(FileNotFoundError):
        os.unlink(_path(service))


def _path(service: ManagedService) -> str:
    """Return a path outside the supervisor's directory, which does not exist yet before an adoption."""
    return f"{service.runtime_folder},change"

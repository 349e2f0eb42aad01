"""Restores a service's systemd files to what `polity service add` would write, without stopping it.

A unit is *unguarded* if systemd would start it on a node that does not hold the role.
"""

import os
from collections.abc import Mapping
from contextlib import suppress

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import Unfit
from polity_cli.services.units.dropins import inspection, layout, unit_texts
from polity_cli.services.units.fences.registry import shared_files
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.system import systemd, unit_files
from polity_cli.system.log import logger
from polity_cli.system.systemd import LoadState, State
from polity_cli.system.unit_files import FileChanges, read


class Repair:
    """Repairs the systemd files of one service.

    Create it when the supervisor starts, so that it records the definition and the installation that are
    running.
    """

    def __init__(self, service: ManagedService) -> None:
        self.problems: list[ServiceProblem] = []
        """Why the latest attempt has failed."""
        self._service = service
        self._command = service.command()
        self._installed_at = _installed_at()
        self._reloaded_for: list[str] = []
        """The unguarded units that a reload did not fix.

        Reloading again would loop, because each reload triggers an inspection.
        """

    def is_due(self, states: Mapping[str, State]) -> bool:
        """Return whether a file is wrong, or systemd may not have read one. Raises Unfit."""
        unguarded = inspection.unguarded(self._service, states)
        if not unguarded:
            self._reloaded_for = []
        return bool(self.problems or unguarded != self._reloaded_for or self.changes(states).paths)

    def attempt(self) -> bool:
        """Repair the files and reload systemd. Return False if another process is changing a service."""
        self.problems = []
        try:
            with layout.changing(timeout_s=0):
                self._repair()
        except layout.FilesBusy:
            return False
        except Unfit as error:
            hint = "fix the cause; polity will retry automatically"
            self.problems = [
                ServiceProblem(Effect.DOUBTFUL, f"polity cannot repair its unit files: {error}", hint)
            ]
        return True

    def _repair(self) -> None:
        states = inspection.look(SupervisorCommand.of(self._command).units)
        changes = self.changes(states)
        unguarded = inspection.unguarded(self._service, states)
        try:
            unit_files.apply(changes)
        finally:  # even after a failure, the files that were written should take effect
            left = self.changes(states).paths
            repaired = [path for path in changes.paths if path not in left]
            if repaired:
                logger.info("brought up to date: %s", ", ".join(repaired))
            if repaired or unguarded != self._reloaded_for:
                systemd.systemctl("daemon-reload")
                self._reloaded_for = unguarded

    def changes(self, states: Mapping[str, State]) -> FileChanges:
        """Return the changes that this supervisor may make. Raises Unfit."""
        # A different command means that the service was changed or removed, so these files are obsolete.
        if not SupervisorCommand.of(self._command).value("lease") or self._service.command() != self._command:
            return FileChanges({}, [])
        planned = layout.plan(self._service, layout.wanted_files(self._service, self._command, states))
        if self._may_overwrite(states):
            own = {
                path: text
                for path, text in planned.written.items()
                if not self._belongs_to_other_service(path, text)
            }
            return FileChanges(
                own, [path for path in planned.deleted if path not in shared_files(self._service)]
            )
        missing = {path: text for path, text in planned.written.items() if not read(path)}
        return FileChanges(missing, [])

    def _may_overwrite(self, states: Mapping[str, State]) -> bool:
        """Return whether the text that this process generates may replace the content of existing files."""
        if _installed_at() != self._installed_at:  # newer code may have written the file
            return False
        # A masked or missing unit does not show its type, its sockets or its disk.
        return all(
            state["LoadState"] != LoadState.MASKED and state["FragmentPath"] for state in states.values()
        )

    def _belongs_to_other_service(self, path: str, wanted: str) -> bool:
        """Return whether another supervisor needs the file as it is.

        Without this check, the two would keep overwriting each other's changes.
        """
        text = read(path)
        others = [service for service in ManagedService.all() if service != self._service]
        if path in shared_files(self._service):
            return bool(text) and _start_commands(text) != _start_commands(wanted)
        return any(service.condition in text for service in others)


def _start_commands(unit_text: str) -> list[str]:
    return [line for line in unit_text.splitlines() if line.startswith("ExecStart=")]


def _installed_at() -> int | None:
    """Return a time that changes with each upgrade of polity."""
    with suppress(OSError):
        return os.stat(unit_texts.__file__).st_ctime_ns
    return None

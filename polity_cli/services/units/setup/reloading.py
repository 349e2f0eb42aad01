"""Switches this machine's supervisors to the installed version without stopping their services."""

from collections.abc import Iterator
from enum import StrEnum
from typing import NamedTuple

from polity_cli.errors import BadInput, Unfit
from polity_cli.services.units.dropins import layout
from polity_cli.services.units.fences import watchdog
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.setup.plan import runs_unguarded
from polity_cli.services.units.setup.supervisor_state import SupervisorState, state_of
from polity_cli.services.units.supervisor import control, definition_change
from polity_cli.services.units.supervisor.control import ControlCommand
from polity_cli.system import needrestart, precedence_units, systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.unit_files import apply
from polity_cli.system.waits import waiting_for

LIMIT_S = 180.0
"""The timeout for a reload.

A new definition may need a restart, and systemd's default stop timeout is 90 s.
"""


class ReloadResult(StrEnum):
    REPLACED = "replaced"
    NOT_RUNNING = "not_running"
    FAILED = "failed"


class Reloaded(NamedTuple):
    service: ManagedService
    result: ReloadResult
    why: str = ""


def reload_all() -> Iterator[Reloaded]:
    """Rewrite the files, and replace the supervisors one at a time, so that each starts quickly."""
    with layout.changing():
        needrestart.exempt_units()
        precedence_units.install()
        # Before the watchdog's owner restarts, because its old unit may name a program that is gone.
        for service in ManagedService.all():
            apply(layout.plan_shared_files(service))
        systemd.systemctl("daemon-reload")  # always, because an interrupted run may have written files
        watchdog.restart_outdated_owner()
        for service in ManagedService.all():
            try:
                _refresh_files(service)
                yield _reload(service)
            except (BadInput, Unfit) as error:
                yield Reloaded(service, ReloadResult.FAILED, str(error))


def service_named(name: str) -> ManagedService:
    """Return the service with this role or this supervisor. Raises BadInput."""
    for service in ManagedService.all():
        if name in (service.supervisor, service.definition().role):
            return service
    raise BadInput(f"this node has no service {name}", hint="`polity service list` shows the roles")


def reload_one(service: ManagedService) -> Reloaded:
    """Replace one supervisor. systemd calls this within a job of that unit, so it starts no other job."""
    with layout.changing():
        return _reload(service)


def _request_reload(service: ManagedService) -> str:
    """Make a supervisor execute the command in its unit file. Return an error message, or ""."""
    try:
        return control.order(service, ControlCommand.RELOAD, Deadline(LIMIT_S))
    except TimeoutError:
        return f"the supervisor is busy and will reload later; its status is: {state_of(service).record.text}"


def _refresh_files(service: ManagedService) -> None:
    if runs_unguarded(service, service.definition()) and not state_of(service).is_active:
        return  # systemd would stop a service that gets bound to an inactive supervisor
    changes = layout.plan(service, layout.wanted_files(service, service.command()))
    if changes.paths:
        apply(changes)
        systemd.systemctl("daemon-reload")


def _why_service_would_stop(service: ManagedService, supervisor: SupervisorState) -> str:
    written = SupervisorCommand.of(service.command())
    if not (supervisor.holds and written.program):
        return ""
    cause = definition_change.restart_cause(supervisor.supervisor_command, written)
    return cause or definition_change.why_seat_is_lost(supervisor.seat, written)


@waiting_for("a service's supervisor to reload")
def _reload(service: ManagedService) -> Reloaded:
    supervisor = state_of(service)
    if not supervisor.is_active:
        return Reloaded(service, ReloadResult.NOT_RUNNING)
    if supervisor.left:
        return Reloaded(service, ReloadResult.FAILED, f"it is blocked: {supervisor.left}")
    if cause := _why_service_would_stop(service, supervisor):
        why = (
            f"a `polity service add` has not finished, and requires a restart, because {cause}. "
            "Run that command again"
        )
        return Reloaded(service, ReloadResult.FAILED, why)
    error = _request_reload(service)
    return Reloaded(service, ReloadResult.FAILED if error else ReloadResult.REPLACED, error)

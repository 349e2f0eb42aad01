"""Restores the previous definition of a service after a change has failed.

The supervisor runs this as a separate process, so it also works after `polity service add` has exited.
For a change that adopts running resources, see `failed_adoption.py`.
"""

import os

from polity_cli.core.wire.fence import Fence
from polity_cli.errors import PolityError, Unfit
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units import pending_change
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import inspection, layout
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand, services_with
from polity_cli.services.units.pending_change import PendingChange
from polity_cli.services.units.resources.resources import Resources
from polity_cli.services.units.resources.states import is_running
from polity_cli.services.units.setup import disk_fence, install, role_conflicts, stopping
from polity_cli.services.units.setup.plan import ApplyMethod, ServicePlan
from polity_cli.services.units.setup.supervisor_state import session_for, state_of
from polity_cli.services.units.supervisor import definition_change
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger

_STOP_TIMEOUT_S = 10.0
"""An added unit is killed after this time, because the supervisor only waits so long for a rollback."""


def prepare(service: ManagedService, command: SupervisorCommand, plan: ServicePlan) -> PendingChange | None:
    """Return how to undo a new definition, or None if it puts no running service at risk. Raises Unfit."""
    if plan.way is ApplyMethod.ADOPT:
        if len(plan.running) == len(command.units) + len(command.values("ip")):
            return None
        return PendingChange(command.command, [], list(plan.running), restarts=False, add_pid=os.getpid())
    if not plan.holds or plan.way is ApplyMethod.RENEW:
        return None
    supervisor = state_of(service)
    earlier = pending_change.read(service)
    if earlier is not None and supervisor.record.has_pending_change:
        if earlier.adopted:  # only the command that began an adoption may undo it
            return None
        # The current definition is unproven too, so the last one that worked remains the fallback.
        restarts = earlier.restarts or bool(plan.cause)
        appended = [unit for unit in command.units if unit not in earlier.supervisor_command.units]
        running = [*earlier.running, *(unit for unit in appended if unit in plan.running)]
        change = earlier._replace(
            command=command.command, running=running, restarts=restarts, add_pid=os.getpid()
        )
        return None if change.leads_to(earlier.previous_supervisor_command) else change
    if supervisor.record.mode is not Mode.RUNNING or not supervisor.progress().is_up:
        return None
    if not definition_change.changes_resources(supervisor.supervisor_command, command):
        return None
    previous = supervisor.supervisor_command._replace(program=command.program)
    return PendingChange(command.command, previous.command, list(plan.running), bool(plan.cause), os.getpid())


def roll_back(service: ManagedService, failure: str) -> None:
    """Undo the pending change of a service, and record the result. Raises PolityError."""
    with layout.changing():
        change = pending_change.read(service)
        if (
            change is None
            or change.command != service.command()
            or not state_of(service).record.is_rolling_back
        ):
            return  # another command has changed or removed the service meanwhile
        if change.adopted:  # only `polity service add` undoes an adoption
            pending_change.delete(service)
        else:
            restore(service, change, failure)


def restore(service: ManagedService, change: PendingChange, failure: str) -> None:
    """Restore the previous definition. The caller must hold `layout.changing`. Raises PolityError."""
    change = change._replace(failure=failure)
    pending_change.write(service, change._replace(rollback_error="the rollback was interrupted"))
    try:
        _restore_definition(service, change)
    except PolityError as error:
        pending_change.write(service, change._replace(rollback_error=str(error)))
        raise
    pending_change.write(service, change)


def _restore_definition(service: ManagedService, change: PendingChange) -> None:
    failed = service.definition()
    command = change.previous_supervisor_command
    previous = command.definition(default_role=service.stem)
    _check_still_available(service, command, previous)
    if not change.restarts:
        stop_added_units(service, change)
    files = layout.plan(service, layout.wanted_files(service, command.command))
    install.add(service, previous, files, ServicePlan(ApplyMethod.RELOAD, change.running, holds=True))
    if failed.fence == Fence.DISK and previous.fence != Fence.DISK:
        leave_disk_fence(command, previous)


def _check_still_available(service: ManagedService, command: SupervisorCommand, previous: Definition) -> None:
    """Raise PolityError if a resource or fence that the change gave up can no longer be taken back."""
    failed = service.definition()
    for other in services_with(*previous.resources):
        if other != service:
            raise Unfit(f"one of its previous resources now belongs to {other.definition().role}")
    if (previous.addresses, previous.fence) != (failed.addresses, failed.fence):
        with session_for(command) as session:
            role_conflicts.check(session, service, previous, Deadline(QUERY_TIMEOUT_S))
            disk_fence.admit(session.node, failed, previous)


def stop_added_units(service: ManagedService, change: PendingChange) -> None:
    """Stop the units that the change added, except those that ran before it and still do."""
    units = []
    for unit, state in inspection.look(change.added_units).items():
        if unit not in change.running or not is_running(state):
            units.append(unit)
    if not units:
        return
    added = Definition(service.definition().role, tuple(units), stop_timeout_s=_STOP_TIMEOUT_S)
    if remaining := stopping.stop_resources(Resources(service, added)):
        if added.mounts:
            raise Unfit(remaining)
        # A broken unit often has a broken stop command too, which is no reason to stop the healthy units.
        logger.warning("%s did not stop cleanly: %s", added.text, remaining)


def leave_disk_fence(command: SupervisorCommand, definition: Definition) -> None:
    """Remove the disk fence that a failed change has set up."""
    if message := disk_fence.leave(command, definition, had_fence=True):
        logger.warning("%s", message)

"""Installs and activates the files of a service.

If it is interrupted, the same `add` command completes it.
"""

import os

from polity_cli.core.consensus import endings
from polity_cli.errors import Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.fences.registry import fence_of
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources.resources import Resources
from polity_cli.services.units.setup import reloading, stopping, uninstall
from polity_cli.services.units.setup.plan import ApplyMethod, ServicePlan
from polity_cli.services.units.setup.supervisor_state import state_of
from polity_cli.services.units.supervisor import adoption, control
from polity_cli.services.units.supervisor.control import ControlCommand
from polity_cli.system import needrestart, systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word
from polity_cli.system.systemd import ActiveState
from polity_cli.system.unit_files import FileChanges, apply, read


def add(service: ManagedService, definition: Definition, changes: FileChanges, plan: ServicePlan) -> None:
    """Put the resources under polity's control, and start the supervisor. Raises Pinned, Unfit."""
    needrestart.exempt_units()
    undo = _inverse_changes(changes)
    if plan.way is ApplyMethod.ADOPT:
        _start_adopting_supervisor(service, definition, changes)
        drop_ins = {path: text for path, text in changes.written.items() if path.endswith(".conf")}
        changes = changes._replace(written=drop_ins)
    elif plan.way in (ApplyMethod.RENEW, ApplyMethod.START):
        _prepare_start(service, definition)
    apply(changes)
    systemd.systemctl("enable", "--", service.supervisor)  # also reloads the units
    if plan.way is ApplyMethod.RELOAD:
        _reload(service, definition, plan, undo)
    stopping.stop_unused_fences(service)
    (supervisor,) = systemd.show([service.supervisor], ["ActiveState"])
    if systemd.is_down(supervisor):
        stopping.stop_resources(Resources(service, definition))  # the supervisor reports what is left
    # A start would wait for a `systemctl reload`, which waits for the end of this command.
    if supervisor["ActiveState"] not in (ActiveState.ACTIVE, ActiveState.RELOADING):
        systemd.systemctl("start", "--", service.supervisor)


def _inverse_changes(changes: FileChanges) -> FileChanges:
    """Return the changes that would undo `changes`, restoring the files to their current state."""
    present = {path: read(path) for path in changes.paths if os.path.exists(path)}
    return FileChanges(present, [path for path in changes.written if path not in present])


def _prepare_start(service: ManagedService, definition: Definition) -> None:
    if os.path.exists(service.supervisor_file):
        stopping.stop_supervisor(service, endings.CHANGED)
    else:
        _reset_failed_units(service, definition)
    stopping.clear_runtime_files(service)


def _start_adopting_supervisor(service: ManagedService, definition: Definition, changes: FileChanges) -> None:
    """Start the supervisor before any drop-in: systemd stops a service that is bound to an inactive unit."""
    own = FileChanges(
        {path: text for path, text in changes.written.items() if not path.endswith(".conf")}, []
    )
    undo = _inverse_changes(own)
    stopping.clear_runtime_files(service)
    adoption.request(service)
    apply(own)
    systemd.systemctl("daemon-reload")
    try:
        _start_fence(service, definition)
        fence_of(service, definition).timeout_s()  # raises Unfit if the fence is unusable
        _reset_failed_units(service, definition)
        systemd.systemctl("start", "--", service.supervisor)
        if not state_of(service).is_active:  # this waits until it has read the request
            journal = f"`journalctl -u {shell_word(service.supervisor)}`"
            raise Unfit(f"{service.supervisor} does not start", hint=f"{journal} shows why")
    except Unfit as error:
        uninstall.remove_service(service, undo)
        raise Unfit(
            f"{definition.text} is still running, but polity is not managing it: {error}", hint=error.hint
        ) from None


def _start_fence(service: ManagedService, definition: Definition) -> None:
    for unit in fence_of(service, definition).shared_units():
        systemd.systemctl("start", "--", unit)


def _reset_failed_units(service: ManagedService, definition: Definition) -> None:
    """Reset failed units, so that a failure from before `add` is not mistaken for a failed stop."""
    for name, state in Resources(service, definition).look().items():
        if state["ActiveState"] == ActiveState.FAILED:
            systemd.systemctl("reset-failed", "--", name)


def _reload(service: ManagedService, definition: Definition, plan: ServicePlan, undo: FileChanges) -> None:
    """Make the supervisor load the saved definition. If it refuses, restore the previous files."""
    earlier_command = state_of(service).supervisor_command
    try:
        _start_fence(service, definition)
        error = control.order(service, ControlCommand.RELOAD, Deadline(reloading.LIMIT_S))
    except Unfit as failure:
        error = str(failure)
    except TimeoutError:  # the request remains pending
        raise _not_in_effect_error(f"the supervisor is busy: {state_of(service).record.text}") from None
    if not error:
        return
    supervisor = state_of(service)
    if not supervisor.is_active or supervisor.supervisor_command != earlier_command:
        raise _not_in_effect_error(error)
    apply(undo)
    systemd.systemctl("daemon-reload")
    stopping.stop_unused_fences(service)
    if plan.cause:
        supervisor.check_unpinned()
    raise Unfit(f"the definition was not changed: {error}", hint="fix the cause, and run this command again")


def _not_in_effect_error(why: str) -> Unfit:
    return Unfit(
        f"the new definition was saved, but may not be in effect: {why}",
        hint="check `polity status`, and run `polity service add --replace` with the new or the previous "
        "definition",
    )

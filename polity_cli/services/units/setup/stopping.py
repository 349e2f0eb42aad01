"""Stops a supervisor, its resources and its fence for `add` and `remove`, and deletes their runtime files."""

import os
import shutil
from contextlib import closing, suppress
from functools import partial
from glob import escape, glob

from polity_cli.errors import Pinned, Unfit
from polity_cli.roles.run import reasons
from polity_cli.services.units.fences.registry import fences_of
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources.removal import BLOCKED_S, Removal
from polity_cli.services.units.resources.resources import Resources
from polity_cli.services.units.setup.supervisor_state import SupervisorState, blocked_error, state_of
from polity_cli.services.units.supervisor import control
from polity_cli.services.units.supervisor.rules import request_rules
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread

_RESTART_TIMEOUT_S = 30.0
"""How long a new supervisor gets to win its role and to mount the disks."""
_RETRY_S = 0.5


def is_active(unit: str) -> bool:
    return not systemd.is_down(systemd.show([unit], ["ActiveState"])[0])


def stop_supervisor(service: ManagedService, cause: str) -> None:
    """Stop the supervisor and its resources. Raises Pinned, Unfit.

    If a resource does not stop, or the service was pinned in the meantime, the supervisor is started again to
    manage the work lock.
    """
    resources = Resources(service, service.definition())
    before = state_of(service)
    before.check_unblocked()
    running = [unit for unit in resources.definition.units if is_active(unit)]
    control.note_stop_cause(service, cause)
    if before.holds:
        _step_down(service, before)
    stopping = run_in_thread("polity stop", partial(_stop_unit, service))
    Stop().wait(resources.definition.wait_limit_s, until=stopping)
    if not stopping.done():  # systemd stops the services first, and does not apply --stop-timeout
        control.note_stop_cause(service, f"{cause}; {reasons.WORK_KILLED}")
        resources.look()
        resources.kill()
    stopping.result()
    reported_remaining = state_of(service).left if before.is_active else ""  # an earlier block may be over
    if remaining := reported_remaining or stop_resources(resources):
        systemd.systemctl("start", "--", service.supervisor)
        raise blocked_error(remaining)
    for fence in fences_of(service).values():  # a supervisor that was killed has left its fence armed
        fence.disarm()
    if before.is_active:
        _honour_late_pin(service, before, running)


def _step_down(service: ManagedService, supervisor: SupervisorState) -> None:
    """Let the supervisor resolve a race between this stop and a pin. Raises Pinned."""
    with suppress(TimeoutError):
        if not control.order(service, control.ControlCommand.STEP_DOWN, Deadline(request_rules.WAIT_LIMIT_S)):
            return
    try:
        supervisor.check_unpinned()
    except Pinned:
        control.note_stop_cause(service, "")
        raise


def _honour_late_pin(service: ManagedService, supervisor: SupervisorState, stopped: list[str]) -> None:
    """Honour a pin that arrived during the stop of a standby, or of a holder that did not step down."""
    try:
        supervisor.check_unpinned()
    except Pinned as error:
        systemd.systemctl("start", "--", service.supervisor)
        if not stopped:
            raise
        result = "was restarted" if _start_again(stopped) else "is down until you unpin it"
        late = f"However, the stop had already begun when it was pinned, so the service {result}"
        raise Pinned(f"{error}. {late}", hint=error.hint) from None


def _start_again(units: list[str]) -> bool:
    """Start pinned units, which the supervisor would not start. Return whether all of them are running."""
    deadline = Deadline(_RESTART_TIMEOUT_S)
    with suppress(Unfit):
        while deadline.left_s():
            systemd.systemctl("start", "--", *units)  # does nothing until the unit's turn file exists
            if all(map(is_active, units)):
                return True
            sleep(_RETRY_S)
    return False


def await_earlier_stop(service: ManagedService) -> None:
    """Wait for a stop of the supervisor, which outlasts the command that asked for it. Raises Unfit."""
    if systemd.job_type(service.supervisor) == "stop":
        _stop_unit(service)


def _stop_unit(service: ManagedService) -> None:
    # Members are bound to the supervisor, so the start of one would otherwise cancel this stop.
    systemd.run(
        "systemctl", "stop", "--job-mode=replace-irreversibly", "--", service.supervisor, timeout_s=None
    )


def stop_resources(resources: Resources) -> str:
    """Stop the resources while no supervisor is running. Return what is still active, or ""."""
    deadline = Deadline(resources.definition.wait_limit_s)
    with closing(Removal(resources)) as removal:
        while True:
            with suppress(TimeoutError):
                removal.gone.result(BLOCKED_S)
                return ""
            if removal.is_stuck:
                return removal.left
            if not deadline.left_s():
                removal.kill()


def stop_unused_fences(service: ManagedService) -> None:
    """Stop the fence units whose files were deleted and that no service uses. Raises Unfit."""
    for name, fence in fences_of(service).items():
        if any(other.definition().fence == name for other in ManagedService.all()):
            continue
        if any(fences_of(other)[name].armed_timeout_s() for other in (service, *ManagedService.all())):
            continue
        for path in fence.shared_files():
            unit = os.path.basename(path)
            if not os.path.exists(path) and is_active(unit):
                systemd.systemctl("stop", "--", unit)


def clear_runtime_files(service: ManagedService) -> None:
    """Delete the permit and other files of a stopped supervisor, so that a later one does not act on them.

    systemd leaves the directory behind if the unit file is deleted first, and does not manage the files next
    to it.
    """
    if is_active(service.supervisor):  # systemd is restarting it
        return
    shutil.rmtree(service.runtime_folder, ignore_errors=True)
    for path in glob(f"{escape(service.runtime_folder)},*"):
        with suppress(FileNotFoundError):
            os.unlink(path)

"""Tests the watchdog device by letting it reset this machine."""

import os

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import mark_of, roles_in
from polity_cli.core.operations.active_roles import read_active
from polity_cli.errors import StillWorking
from polity_cli.roles.run.handover import has_running_command
from polity_cli.services.units import watchdog_owner
from polity_cli.services.units.fences import watchdog, watchdog_devices
from polity_cli.services.units.fences.watchdog_devices import Device
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.setup.supervisor_state import state_of
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop


def check_node_is_idle(session: Session, deadline: Deadline) -> None:
    """Raise StillWorking unless the node is drained, and runs no service, job or lock. Raises PolityError."""
    hint = "run `polity drain` first. It also checks that the cluster can do without this node"
    if session.tenure_of(mark_of(session.node), deadline=deadline).is_vacant:
        raise StillWorking(f"the fence was not tested: {session.node} is not drained", hint=hint)
    has_run = _has_run(session, deadline)
    supervisors = map(state_of, ManagedService.all())
    if has_run or watchdog_owner.claims() or any(state.may_have_active_resources for state in supervisors):
        raise StillWorking(
            f"the fence was not tested: {session.node} is still running services, jobs or locks", hint=hint
        )


def _has_run(session: Session, deadline: Deadline) -> bool:
    """Return whether this node holds a role or a work lock for a process that may be running."""
    tenures = read_active(session, deadline)
    held = {name: tenure for name, tenure in tenures.items() if tenure.holder == session.node}
    if any(tenure.kind.needs_process for tenure in held.values()):
        return True
    return any(has_running_command(session, role, kept, deadline) for role, kept in roles_in(held).items())


def open_device() -> Device:
    """Flush the disks, and open the device that the fence would use. Raises Unfit."""
    choice = watchdog_owner.configured_device()
    os.sync()
    try:
        return watchdog_devices.open_first(watchdog_devices.candidates(choice), choice)
    except OSError as error:
        raise watchdog.unusable(str(error.strerror)) from None


def limit_s(device: Device) -> int:
    """Return how long other nodes allow for a reset (`watchdog.feed_window_s`)."""
    return 2 * device.timeout_s


def starve(device: Device, stop: Stop) -> None:
    """Feed the device once and wait for the reset. If `limit_s` passes or `stop` is set, disarm it."""
    try:
        device.feed()
        stop.wait(limit_s(device))
    finally:
        device.disarm()

"""What people and faults do to the units of one machine. An incident's `to` has the unit or the seconds."""

from contextlib import ExitStack, suppress
from enum import Enum
from functools import partial
from math import inf

from polity_cli.errors import Unfit
from polity_cli.services.units import job_lock
from polity_cli.services.units.managed_service import SupervisorCommand
from polity_cli.services.units.pending_change import PendingChange
from polity_cli.services.units.supervisor.orders import Replace, StepDown, Unmanage
from tests.proofs.simulation.runs.managed.program import START_S
from tests.proofs.simulation.runs.managed.units import APPENDED

_TROUBLE_S = 12.0
"""How long a unit misbehaves: for the next step or two of a schedule."""
_COPY_S = 14.0
"""Longer than the start period and the retries of the health check."""
_UNMANAGED_S = 1.0
"""From `polity service remove` until the next `add`."""


class Deed(Enum):
    START = "a user starts"
    STOP = "a user stops"
    RESTART = "a user restarts"
    MOUNT = "a user runs `mount` for"
    UMOUNT = "a user runs `umount --lazy` for"
    RESTART_SUPERVISOR = "a user restarts its supervisor"
    APPEND = "its supervisor gets a line with a further service"
    LET_GO = "a user removes the tie with --keep-running, and adds it again"
    CRASH = "this service crashes:"
    SICKEN = "this service fails its checks:"
    FAIL_STARTS = "starts of this unit fail:"
    HANG_STARTS = "starts of this unit hang:"
    HANG_STOPS = "stops of this unit hang:"
    STALL = "the main thread of its supervisor stalls for these seconds:"


class Backup(Enum):
    COLD = "a job of --with stops, and later starts,"
    BROKEN = "a job of --with stops, and ends without starting,"
    HOT = "a job of --with writes to the disks, and will take these seconds to stop:"


class Change(Enum):
    BROKEN = "a user adds a service that cannot start, and the rollback takes these seconds:"


class Removal(Enum):
    STEP_DOWN = "`service remove` has its supervisor step down, and is killed"


_TROUBLES = {
    Deed.SICKEN: ("is_unhealthy", True),
    Deed.FAIL_STARTS: ("fails_to_start", True),
    Deed.HANG_STARTS: ("start_s", inf),
    Deed.HANG_STOPS: ("stop_s", inf),
}


def do(machine, deed, target=""):
    if not machine.is_managed:
        return
    unit = machine.systemd.units.get(target)
    match deed:
        case Deed.START | Deed.RESTART:
            machine.checker.on_start_by_person(unit)
            _systemctl(machine, deed.name.lower(), unit)
        case Deed.STOP:
            _stop(machine, unit)
        case Deed.MOUNT | Deed.UMOUNT:
            _by_hand(machine, deed, unit)
        case Deed.RESTART_SUPERVISOR:
            _systemctl(machine, "restart", machine.supervisor)
        case Deed.APPEND if APPENDED not in machine.stored_units and machine.program.takes_orders:
            machine.stored_units += (APPENDED,)
            machine.write_units()
            reload(machine, machine.spec.bounds.lease_s)
        case Deed.LET_GO if machine.program.takes_orders:
            machine.may_run_unmanaged = True
            machine.program.submit(Unmanage(), partial(_add_service_again, machine))
        case Deed.CRASH:
            unit.exit()
        case Deed.STALL:
            machine.checker.on_freeze()
            machine.program.stall(float(target))
        case trouble if trouble in _TROUBLES:
            setattr(unit, *_TROUBLES[trouble])
            machine.systemd.call_later(_TROUBLE_S, machine.reset_habits)


def back_up(machine, backup, target):
    """Run a job where the members are up. Its stop is no person's, so the node must keep standing by."""
    if not machine.has_permit or any(unit.job or not unit.is_active for unit in machine.resources):
        return
    unit = machine.systemd.units[target]
    job = ExitStack()
    job.enter_context(job_lock.held(machine.service))
    _systemctl(machine, "stop", unit)
    if backup is Backup.COLD:
        machine.systemd.call_later(_COPY_S, partial(do, machine, Deed.START, target))
    machine.systemd.call_later(_COPY_S + 0.001 if backup is Backup.COLD else 0.001, job.close)


def add_broken_unit(machine, rollback_s):
    if not machine.program.takes_orders:
        return
    machine.rollback_s = float(rollback_s)
    machine.systemd.units[APPENDED].fails_to_start = True
    append_with_rollback(machine)


def append_with_rollback(machine):
    previous = SupervisorCommand.for_add(["polity"], machine.spec, machine.definition, {})
    line = previous._replace(units=[*previous.units, APPENDED])
    machine.change = PendingChange(line.command, previous.command, previous.units, restarts=False)
    do(machine, Deed.APPEND)


def step_down(machine):
    if machine.program.takes_orders:
        machine.checker.may_be_stopped = True
        machine.program.submit(StepDown())


def reload(machine, lease_s, fence=None):
    """Do as `polity service add` does with a changed line. Another fence needs a restart."""
    if not (machine.is_managed and machine.program.takes_orders):
        return
    fence = fence or machine.fence
    cause = "--fence has changed" if fence != machine.fence else ""
    machine.checker.on_reload(lease_s)
    machine.program.submit(Replace(("polity",), START_S / 3, lease_s, fence=fence, restart_cause=cause))


def _systemctl(machine, verb, unit):
    with suppress(Unfit):
        machine.systemd.submit(verb, unit.name)


def _stop(machine, unit):
    running = [service for service in machine.services if service.main_pid and not _is_going(service)]
    _systemctl(machine, "stop", unit)
    machine.checker.on_stop_by_person(filter(_is_going, running))


def _is_going(service):
    if service.job is not None:
        return service.job.kind == "stop" or service.result != "success"
    return service.active_state == "deactivating"


def _by_hand(machine, deed, mount):
    checker = machine.checker
    checker.is_by_hand = True
    if deed is Deed.UMOUNT:
        mount.unmount_by_hand(is_lazy=True)
    elif not mount.is_mounted:
        if not machine.has_permit:
            checker.strays.add(mount)
        mount.mount_by_hand()
    checker.is_by_hand = False


def _add_service_again(machine):
    def add():
        if machine.supervisor.is_down:
            machine.add_service(adopts=all(unit.is_active for unit in machine.resources))
        else:
            machine.systemd.call_later(_UNMANAGED_S, add)

    machine.remove_service()
    machine.systemd.call_later(_UNMANAGED_S, add)

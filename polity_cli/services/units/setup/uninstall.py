"""Removes a service from this machine. If it is interrupted, the same `remove` command completes it.

The supervisor's unit file is the only record of a service, but some steps have to run after that file is
deleted. A *tombstone* file therefore keeps the definition from the time the resources are stopped or become
unmanaged until the role is retired.
"""

import os
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus import endings
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.retirement import other_users
from polity_cli.core.operations.seats import seat_names
from polity_cli.errors import BadInput, PolityError, Unfit
from polity_cli.roles.run import pins, reasons, work_lock
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import inspection, layout
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand, unit_named
from polity_cli.services.units.resources.resources import Resources
from polity_cli.services.units.setup import reloading, removed_standby, stopping
from polity_cli.services.units.setup.plan import runs_unguarded
from polity_cli.services.units.setup.supervisor_state import blocked_error, session_for, state_of
from polity_cli.services.units.supervisor import control
from polity_cli.services.units.supervisor.control import ControlCommand
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word
from polity_cli.system.unit_files import FileChanges, apply, args_of, command_line, read


class Target(NamedTuple):
    """A service to remove, perhaps partly removed already.

    `supervisor_command` is empty if no file has it.
    """

    service: ManagedService
    supervisor_command: SupervisorCommand

    @staticmethod
    def of(service: ManagedService) -> Target:
        return Target(service, SupervisorCommand.of(service.command() or args_of(read(service.tombstone))))

    @property
    def definition(self) -> Definition:
        if not self.supervisor_command.program:
            return self.service.definition()
        return self.supervisor_command.definition(default_role=self.service.stem)

    @property
    def complete_command(self) -> SupervisorCommand:
        """The supervisor's command with the role and the units, even if they had to be guessed."""
        definition = self.definition
        options = [option for option in self.supervisor_command.options if not option.startswith("--role=")]
        return SupervisorCommand(["polity"], [f"--role={definition.role}", *options], list(definition.units))


def find(name: str, *, as_root: bool) -> tuple[Target | None, str]:
    """Return the service with this role or resource, and the canonical form of `name`. Raises PolityError."""
    services = dict.fromkeys([*ManagedService.all(), *ManagedService.partly_removed()])
    targets = [Target.of(service) for service in services]
    target = _match_target(name, targets)
    if target is None:
        name = unit_named(name)
    inspection.check_systemd(as_root=as_root)
    if target is None:
        (name,) = inspection.find([name])  # it may be an alias
        target = _match_target(name, targets)
    if (
        target is None
        and ManagedService.of(name) not in services
        and layout.drop_ins_of(ManagedService.of(name))
    ):
        target = Target.of(ManagedService.of(name))
    return target, name


def find_guarded(*names: str) -> Target | None:
    """Return a removed service that has one of these names, if its units are still guarded here."""
    for guards in removed_standby.all_guards():
        target = Target(ManagedService.named_after(guards.definition), guards.supervisor_command)
        if any(_match_target(name, [target]) for name in names):
            return target
    return None


def _match_target(name: str, targets: list[Target]) -> Target | None:
    result = []
    for target in targets:
        definition = target.definition
        if name in definition.resources:
            return target
        if name == definition.role or definition.has_any_of(name, f"{name}.service"):
            result.append(target)
    if len(result) > 1:
        definitions = [target.definition for target in result]
        choices = [f"{shell_word(each.resources[-1])} for the role {each.role}" for each in definitions]
        raise BadInput(
            f"{name} is ambiguous: it is the name of one role, and a resource of another",
            hint=f"use the full name of a unit or address: {', or '.join(choices)}",
        )
    return result[0] if result else None


def check_can_unmanage(target: Target) -> None:
    """Raise PolityError unless the resources run, and can be left running."""
    supervisor = state_of(target.service)
    if not supervisor.is_active and runs_unguarded(target.service, target.definition):
        return
    if not (supervisor.holds or supervisor.has_let_go):
        raise Unfit(
            f"{target.definition.text} is not running on this node",
            hint="leave out --keep-running here. Use it on the node that runs the service, after removing "
            "the standbys",
        )


def check_last_node(session: Session, role: str, deadline: Deadline) -> None:
    """Raise PolityError if another node might start the service once this node releases the role."""
    users = other_users(session, role, deadline, but=session.node)
    others = {*users.nodes, *pins.contenders(session, role, deadline, confirm=True)} - {session.node}
    if others:
        raise BadInput(
            f"refusing to leave the service running without polity: {role} would run twice, because "
            f"{', '.join(sorted(others))} would take it over",
            hint="remove the service there first, without --keep-running",
        )
    if users.obstacle:
        raise Unfit(
            f"refusing to leave the service running without polity, because {role} might run twice: "
            f"{users.obstacle}",
            hint="try again when all nodes are reachable; `polity status` shows which are not",
        )


def plan(target: Target, *, keeps_running: bool) -> FileChanges:
    """Return the changes that `remove` makes to the service's files."""
    if keeps_running:
        return layout.plan(target.service, {})
    return removed_standby.plan(target.service, target.complete_command)


def remove(target: Target, *, keeps_running: bool) -> None:
    """Stop managing the resources, and unless `keeps_running` is set, stop them and leave them guarded.

    The tombstone is kept. Raises PolityError.
    """
    service = target.service
    has_file = os.path.exists(service.supervisor_file)
    if keeps_running:
        let_go(service)
    elif has_file:
        stopping.stop_supervisor(service, endings.REMOVED)
    if has_file:
        apply(FileChanges({service.tombstone: command_line(service.command())}, []))
    _delete(service, plan(target, keeps_running=keeps_running))
    if not (keeps_running or has_file) and (
        remaining := stopping.stop_resources(Resources(service, target.definition))
    ):
        raise blocked_error(remaining)


def let_go(service: ManagedService) -> None:
    """Have the supervisor release its role, and leave the service running. Raises PolityError."""
    if not state_of(service).is_active and not layout.drop_ins_of(service):
        return
    try:
        error = control.order(service, ControlCommand.LET_GO, Deadline(reloading.LIMIT_S))
    except TimeoutError:
        error = "it is not responding"
    supervisor = state_of(service)
    if error or not supervisor.has_let_go:
        supervisor.check_unpinned()
        raise Unfit(
            f"{service.supervisor} could not leave its units running: {error or 'they have just stopped'}",
            hint="see `polity status`, and run this command again",
        )


def _delete(service: ManagedService, changes: FileChanges) -> None:
    if os.path.exists(service.supervisor_file):
        systemd.systemctl("disable", "--no-reload", "--", service.supervisor)
    remove_service(service, changes)


def remove_service(service: ManagedService, changes: FileChanges) -> None:
    """Delete the files and only then stop the supervisor, so that no resource stops with it. Raises Unfit."""
    apply(changes)
    systemd.systemctl("daemon-reload")
    # It may be in LET_GO mode, or the start of a resource may have pulled it in.
    if stopping.is_active(service.supervisor):
        systemd.systemctl("stop", "--", service.supervisor)
        if remaining := state_of(service).left:
            raise blocked_error(remaining)
    with suppress(Unfit):  # systemd has forgotten the unit, unless it had failed
        systemd.systemctl("reset-failed", "--", service.supervisor)
    stopping.clear_runtime_files(service)
    stopping.stop_unused_fences(service)


def free_locks(target: Target) -> bool:
    """Release any work locks that this node still holds after `remove`. Return whether none remains."""
    seats = int(target.supervisor_command.value("max") or 1)
    try:
        with session_for(target.supervisor_command) as session, session.changing_work_locks():
            for seat in seat_names(session, target.definition.role, seats, Deadline(QUERY_TIMEOUT_S)):
                lock = session.tenure_of(lock_of(seat), deadline=Deadline(QUERY_TIMEOUT_S))
                if lock.holder != session.node:
                    continue
                if lock.is_pinned:
                    return False
                work_lock.free(session, lock_of(seat), reasons.WORK_GONE)
    except PolityError:  # the removal itself needs no cluster
        return False
    return True


def delete_tombstone(service: ManagedService) -> None:
    """Delete the service's tombstone file if it exists. Raises Unfit."""
    if os.path.exists(service.tombstone):
        apply(FileChanges({}, [service.tombstone]))


def settle(service: ManagedService, definition: Definition) -> None:
    """Clean up after any interrupted removal that would conflict with this definition. Raises Unfit."""
    if service in ManagedService.all():
        stopping.await_earlier_stop(service)
        if state_of(service).has_let_go:
            remove(Target.of(service), keeps_running=True)
    for other in ManagedService.partly_removed():
        earlier = Target.of(other).definition
        if other == service or earlier.role == definition.role or earlier.has_any_of(*definition.resources):
            if other not in ManagedService.all():
                _delete(other, layout.plan(other, {}))
            delete_tombstone(other)

"""Keeps the units of a removed service from starting while another node has that service.

Disabling them would not be enough, because other units can pull them in. Instead, each of the service's
drop-ins is replaced by a *guard*: a drop-in with the same path, whose start condition is never true. A later
`polity service add` overwrites the guards of the units that it lists, and leaves the others in place. Each
guard records the removed definition, so that no other file is needed to free it.

The units that `polity service add --drop` takes out of a service are guarded too. They are recorded as a
removed service with the name of a unit, so that freeing them does not involve the role that remains.
"""

import os
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from glob import glob
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.names import composed
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.operations.retirement import other_users
from polity_cli.core.wire.managed_services import managed_services_by_role
from polity_cli.errors import BadInput, PolityError
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import layout, unit_texts
from polity_cli.services.units.dropins.guards import HEAD, guarded_units
from polity_cli.services.units.dropins.neighbours import guarded_requirements
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand, service_of_role
from polity_cli.services.units.setup.supervisor_state import session_for
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.systemd import State
from polity_cli.system.unit_files import DROP_IN, FileChanges, apply, args_of, command_line, read

_NEVER = "/dev/null/removed-by-polity-service-remove"
"""A path that cannot exist. `systemctl status` shows it as the condition that was not met."""


class RemovalGuards(NamedTuple):
    """The guards that the removal of one service has left. Its command lists only their units."""

    supervisor_command: SupervisorCommand
    paths: list[str]

    @property
    def definition(self) -> Definition:
        return self.supervisor_command.definition(default_role="")


def all_guards() -> list[RemovalGuards]:
    """Return the guards on this machine."""
    paths_by_command = defaultdict(list)
    for folder in (systemd.FALLBACK_UNIT_FOLDER, systemd.FOLDER):
        for path in sorted(glob(f"{folder}/*.d/zz-polity*.conf")):
            if (text := read(path)).startswith(HEAD):
                paths_by_command[text.removeprefix(HEAD).partition("\n")[0]].append(path)
    guarded = guarded_units()
    result = []
    for line, paths in paths_by_command.items():
        command = SupervisorCommand.of(args_of(line))
        units = [unit for unit in command.units if unit in guarded] or command.units
        result.append(RemovalGuards(command._replace(units=units), paths))
    return result


def name_of(removed: Definition) -> str:
    """Return the name by which `polity service remove` frees the guarded units of a removed service.

    If its role was added again without them, they count as dropped, and the role means the new service.
    """
    return removed.units[-1] if service_of_role(removed.role) else removed.role


def paths_of(role: str) -> list[str]:
    """Return the paths of the guards that this role has left."""
    return [*guards.paths for guards in all_guards() if guards.definition.role == role]


def plan(service: ManagedService, command: SupervisorCommand) -> FileChanges:
    """Return the changes that remove a service's files, but replace its drop-ins with guards."""
    guards = _guards(service, command, layout.drop_ins_of(service))
    return FileChanges(guards, [path for path in layout.plan(service, {}).deleted if path not in guards])


def plan_drop(
    session: Session | None,
    service: ManagedService,
    command: SupervisorCommand,
    dropped: Sequence[str],
    changes: FileChanges,
) -> tuple[FileChanges, str]:
    """Add to the `changes` of a new definition what guards or frees the `dropped` units.

    Returns the changes, and why the units stay guarded, or "". Raises PolityError.
    """
    if not dropped:
        return changes, ""
    record = _as_own_service(command, dropped[-1], dropped)
    drop_ins = [path for path in layout.drop_ins_of(service) if path in changes.deleted]
    earlier_guards = [path for path in paths_of(dropped[-1]) if path not in changes.written]
    if not drop_ins and not earlier_guards:
        return changes, ""
    why_guarded = "polity cannot ask the other nodes"
    if session is not None:
        why_guarded = _why_guarded(session, record.definition(default_role=""), is_repeated=True)
    if not why_guarded:
        return changes._replace(deleted=[*changes.deleted, *earlier_guards]), ""
    written = {**changes.written, **_guards(service, record, drop_ins)}
    return FileChanges(written, [path for path in changes.deleted if path not in written]), why_guarded


def check_requirements(
    states: Mapping[str, State],
    changes: FileChanges,
    dropped: Sequence[str],
    why_guarded: str,
    *,
    holds: bool,
) -> list[str]:
    """Raise BadInput if the service would require a unit that is guarded after the `changes`. Raises Unfit.

    Some node has to drop a required unit first, so a standby may. Returns those units.
    """
    guarded = guarded_units(changes)
    lacking = guarded_requirements(states, guarded)
    for requirement in lacking:
        resource, unit = requirement
        if unit not in dropped:
            raise BadInput(f"nothing was changed: {requirement.problem.text}", hint=requirement.problem.hint)
        if holds:
            raise BadInput(
                f"nothing was changed: {resource} requires {unit}, which could not start here after --drop, "
                f"because {why_guarded or 'it was removed from a service'}",
                hint="run this command on the standbys first, then here, and then on the standbys again",
            )
    return [requirement.unit for requirement in lacking]


def _as_own_service(command: SupervisorCommand, role: str, units: Sequence[str]) -> SupervisorCommand:
    options = [option for option in command.options if not option.startswith(("--role=", "--ip="))]
    return SupervisorCommand(["polity"], [f"--role={role}", *options], list(units))


def _guards(service: ManagedService, command: SupervisorCommand, drop_ins: Iterable[str]) -> dict[str, str]:
    """Return the text of the guard that replaces each of these drop-ins, by its path."""
    head = f"{HEAD}{command_line(command.command)}\n"
    guards = {}
    for path in drop_ins:
        if os.path.basename(path) == DROP_IN:
            guards[path] = f"{head}[Unit]\nConditionPathExists={_NEVER}\n"
        else:  # this one skips the file system check of a mount
            guards[path] = head + read(path).removeprefix(unit_texts.HEAD).replace(service.permit, _NEVER)
    return guards


def free(role: str) -> None:
    """Delete the guards of a role. Raises Unfit."""
    if paths := paths_of(role):
        apply(FileChanges({}, paths))
    systemd.systemctl("daemon-reload")


def ask_other_nodes(command: SupervisorCommand, *, is_repeated: bool = False) -> str:
    """Return why the units of a removed service must stay guarded, or "" if no other node has it.

    The other nodes may have renamed the service, so any role with these units counts. That is impossible for
    a service with a mount until the removal `is_repeated`, because `add` refuses a second role for its disk.
    """
    definition = command.definition(default_role="")
    try:
        with session_for(command) as session:
            return _why_guarded(session, definition._replace(role=name_of(definition)), is_repeated)
    except PolityError as error:
        return f"polity cannot ask the other nodes: {error}"


def _why_guarded(session: Session, definition: Definition, is_repeated: bool) -> str:
    reports = read_reports(session)
    reports.pop(session.node, None)
    units = set(definition.units) if is_repeated or not definition.mounts else set()
    works = {
        node: work
        for role, by_node in managed_services_by_role(reports).items()
        for node, work in by_node.items()
        if composed(role) == composed(definition.role) or units.intersection(work.members)
    }
    if works:
        roles = sorted({work.role for work in works.values()})
        return f"{', '.join(roles)} is still set up on {', '.join(sorted(works))}"
    session.tenure_of(definition.role, deadline=Deadline(QUERY_TIMEOUT_S))  # raises NoQuorum
    users = other_users(session, definition.role, Deadline(QUERY_TIMEOUT_S), but=session.node)
    return f"{definition.role} is still set up on {', '.join(users.nodes)}" if users.nodes else users.obstacle

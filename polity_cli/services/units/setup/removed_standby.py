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
from collections.abc import Iterable, Sequence
from glob import glob
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.names import composed
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.operations.retirement import other_users
from polity_cli.core.wire.managed_services import managed_services_by_role
from polity_cli.errors import NoQuorum, NotFounded, PolityError, SerfError
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import layout, unit_texts
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.setup.supervisor_state import session_for
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.unit_files import DROP_IN, FileChanges, apply, args_of, command_line, read

_HEAD = """\
# Written by `polity service remove`, because another node had this service. Repeat that command to delete it.
# The definition was: """
_NEVER = "/dev/null/removed-by-polity-service-remove"
"""A path that cannot exist. `systemctl status` shows it as the condition that was not met."""


class RemovalGuards(NamedTuple):
    """The guards that the removal of one service has left."""

    supervisor_command: SupervisorCommand
    paths: list[str]

    @property
    def definition(self) -> Definition:
        return self.supervisor_command.definition(default_role="")


def all_guards() -> list[RemovalGuards]:
    """Return the guards on this machine."""
    paths_by_command = defaultdict(list)
    for folder in (layout.FALLBACK_UNIT_FOLDER, systemd.FOLDER):
        for path in sorted(glob(f"{folder}/*.d/zz-polity*.conf")):
            if (text := read(path)).startswith(_HEAD):
                paths_by_command[text.removeprefix(_HEAD).partition("\n")[0]].append(path)
    return [
        RemovalGuards(SupervisorCommand.of(args_of(line)), paths) for line, paths in paths_by_command.items()
    ]


def paths_of(role: str) -> list[str]:
    """Return the paths of the guards that this role has left."""
    return [path for guards in all_guards() if guards.definition.role == role for path in guards.paths]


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


def _as_own_service(command: SupervisorCommand, role: str, units: Sequence[str]) -> SupervisorCommand:
    options = [option for option in command.options if not option.startswith(("--role=", "--ip="))]
    return SupervisorCommand(["polity"], [f"--role={role}", *options], list(units))


def _guards(service: ManagedService, command: SupervisorCommand, drop_ins: Iterable[str]) -> dict[str, str]:
    """Return the text of the guard that replaces each of these drop-ins, by its path."""
    head = f"{_HEAD}{command_line(command.command)}\n"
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


class OtherNodes(NamedTuple):
    """What is known about a removed service on the other nodes."""

    why_guarded: str = ""
    """Why its units must stay guarded here, or "" if they can be freed."""
    lacks_quorum: bool = False
    """Whether they are freed only because the cluster does not work, so other nodes may have the service."""


def ask_other_nodes(command: SupervisorCommand, *, is_repeated: bool = False) -> OtherNodes:
    """Find out whether the units of a removed service can be freed.

    If the removal `is_repeated`, the role may have been renamed since, so any role with these units counts.
    It is no emergency either, so a playbook that repeats it during an outage must not free the units.
    """
    try:
        with session_for(command) as session:
            return OtherNodes(_why_guarded(session, command.definition(default_role=""), is_repeated))
    except PolityError as error:
        if isinstance(error, NoQuorum | NotFounded | SerfError) and not is_repeated:
            return OtherNodes(lacks_quorum=True)
        return OtherNodes(f"polity cannot ask the other nodes: {error}")


def _why_guarded(session: Session, definition: Definition, is_repeated: bool) -> str:
    reports = read_reports(session)
    reports.pop(session.node, None)
    units = set(definition.units) if is_repeated else set()
    works = {
        node: work
        for role, by_node in managed_services_by_role(reports).items()
        for node, work in by_node.items()
        if composed(role) == composed(definition.role) or units.intersection(work.members)
    }
    # A pinned service runs even without a quorum.
    if not any(work.may_be_active for work in works.values()):
        session.tenure_of(definition.role, deadline=Deadline(QUERY_TIMEOUT_S))  # raises NoQuorum
    if works:
        roles = sorted({work.role for work in works.values()})
        return f"{', '.join(roles)} is still set up on {', '.join(sorted(works))}"
    users = other_users(session, definition.role, Deadline(QUERY_TIMEOUT_S), but=session.node)
    return f"{definition.role} is still set up on {', '.join(users.nodes)}" if users.nodes else users.obstacle

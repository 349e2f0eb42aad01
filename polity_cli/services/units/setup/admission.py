"""Validates a definition for `polity service add`: on its own, against this node, and against the cluster."""

import shutil
from collections.abc import Collection, Mapping
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.names import known_as
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, check_name
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.drains import check_unreserved
from polity_cli.core.operations.seats import check_seats
from polity_cli.core.wire.fence import Fence
from polity_cli.errors import BadInput, Unfit
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units.definition import SHORTEST_LEASE_S, Definition, is_mount
from polity_cli.services.units.dropins import inspection
from polity_cli.services.units.dropins.ordering import Ordering
from polity_cli.services.units.fences.registry import fence_of
from polity_cli.services.units.managed_service import ManagedService, service_of_role, services_with
from polity_cli.services.units.resources import disks
from polity_cli.services.units.resources.addresses import addresses_of
from polity_cli.services.units.resources.kinds.registry import kind_of
from polity_cli.services.units.resources.parts import parts_of
from polity_cli.services.units.setup import address_conflicts, disk_fence, role_conflicts
from polity_cli.services.units.setup.supervisor_state import running_supervisor_commands
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_option
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import State
from polity_cli.system.unit_files import DROP_IN, read

_POLL_S = 0.1


def check_definition(definition: Definition, lease_s: int, seats: int) -> None:
    """Raise BadInput if the resources and options do not go together."""
    if not definition.text:
        raise BadInput("no unit or IP address was specified", hint="specify a unit, --ip, or both")
    addresses_of(definition.addresses, definition.interfaces)
    if definition.prefer is not None:
        check_name(definition.prefer, "node name of --prefer", MAX_NODE_BYTES)
    if definition.units and lease_s < SHORTEST_LEASE_S:
        raise BadInput(
            f"a unit needs a --lease of at least {SHORTEST_LEASE_S} s", hint="use a longer --lease"
        )
    if definition.mounts and definition.fence is None:
        raise BadInput(
            f"{definition.mounts[0]} needs a --fence, because an unreachable node may still be writing to "
            "the disk",
            hint="with --fence disk the storage rejects such a node, with --fence watchdog the node resets "
            "itself, and with --fence manual failover waits for an operator. Use --fence none only for "
            "a file system that several nodes can safely mount",
        )
    if definition.fence == Fence.DISK and not definition.mounts:
        raise BadInput(
            "--fence disk needs a mount", hint="list the disk's mount unit too, or choose another fence"
        )
    if seats > 1 and (definition.addresses or (definition.mounts and definition.is_fenced)):
        raise BadInput("--max would put an address or a disk on several nodes", hint="use --max 1")


class Admitted(NamedTuple):
    """A validated service. `definition` includes the role, and uses systemd's canonical unit names."""

    service: ManagedService
    definition: Definition
    states: dict[str, State]


def admit(definition: Definition, seats: int, dropped: Collection[str], state_dir: str) -> Admitted:
    """Run all local checks, and choose the service to create or change. Raises BadInput, Unfit."""
    states = inspection.find(definition.units)
    definition = definition._replace(units=tuple(states))
    check_node(definition, states, state_dir)
    service, definition = choose_service(definition, dropped)
    _check_no_unfinished_drop(service, definition)
    _check_parts_are_free(service, states)
    check_fence(service, definition)
    check_unreserved(definition.role)
    check_seats(definition.role, seats)
    return Admitted(service, definition, states)


def check_node(definition: Definition, states: Mapping[str, State], state_dir: str) -> None:
    """Raise BadInput or Unfit unless polity can keep these resources stopped while this node is a standby."""
    for unit in sorted(definition.units, key=is_mount, reverse=True):  # a wrong disk matters most
        kind_of(unit, states[unit]).check(states[unit], state_dir)
    if states and (refusal := Ordering(states).refusal(definition)):
        raise refusal
    for problem in inspection.resource_problems(definition, states):
        raise BadInput(problem.text, hint=problem.hint)
    for unit, state in states.items():
        kind_of(unit, state).check_against_group(definition, state)
    if definition.addresses:
        _check_addresses(definition)


def _check_parts_are_free(service: ManagedService, states: Mapping[str, State]) -> None:
    """Raise BadInput if a unit would belong to two services, whose drop-ins would have the same path."""
    parts = [*parts_of(state) for state in states.values()]
    others = [other for other in ManagedService.all() if other != service]
    for unit in (*states, *parts):
        drop_in = read(f"{systemd.FOLDER}/{unit}.d/{DROP_IN}")
        for other in others:
            if other.condition in drop_in:
                raise BadInput(
                    f"{unit} already belongs to the role {other.definition().role}",
                    hint="add units that belong together under one role. `polity service list` shows the "
                    "units of each role",
                )


def check_fence(service: ManagedService, definition: Definition) -> None:
    """Raise Unfit if the definition switches to a fence that is known not to work on this node."""
    if definition.fence != service.definition().fence:
        fence_of(service, definition).check_new()


def _check_addresses(definition: Definition) -> None:
    if shutil.which("ip", path=disks.SYSTEM_PATH) is None:
        raise Unfit("--ip needs the program `ip`", hint="install the package iproute2")
    address_conflicts.check_here(definition)


def choose_service(
    definition: Definition, dropped: Collection[str] = ()
) -> tuple[ManagedService, Definition]:
    """Return the service that a definition creates or changes, and the definition with its role set.

    A service keeps its name when its resources change. Its role depends only on the new definition, which may
    omit an existing unit only if it is in `dropped`. Raises BadInput.
    """
    for unit in dropped:
        if unit in definition.units:
            raise BadInput(f"{unit} is listed both as a unit and with --drop", hint="list it only once")
    has_default_role = not definition.role
    if has_default_role:
        definition = definition._replace(
            role=ManagedService.named_after(definition).stem.removesuffix(".mount")
        )
    overlapping = services_with(*definition.resources)
    role_owner = service_of_role(definition.role)
    if role_owner is not None and role_owner not in overlapping:
        if overlapping or not _replaces_all(role_owner.definition(), definition, dropped):
            raise _already_managed_error(role_owner)
        overlapping = [role_owner]
    if not overlapping:
        return ManagedService.new_for(definition), definition
    service = role_owner or overlapping[0]
    for other in overlapping:
        if other != service:
            raise _already_managed_error(other)
    _check_no_unit_forgotten(service.definition(), definition, dropped)
    _check_role_kept(service.definition(), definition, has_default_role=has_default_role)
    return service, definition


def _replaces_all(before: Definition, after: Definition, dropped: Collection[str]) -> bool:
    """Return whether a definition that keeps none of the role's resources is meant to replace them."""
    if before.units:
        return all(unit in dropped for unit in before.units)
    return bool(after.addresses)


def _check_no_unfinished_drop(service: ManagedService, definition: Definition) -> None:
    """Raise BadInput if another supervisor still manages a resource that its unit file no longer lists."""
    others = [other for other in ManagedService.all() if other != service]
    for other, command in running_supervisor_commands(others).items():
        running = command.definition(default_role=other.stem)
        if running.has_any_of(*definition.resources):
            raise BadInput(
                f"{running.text} still belongs to the role {running.role}, because a change to that role "
                "has not finished",
                hint=f"first repeat the latest `polity service add` for {running.role}",
            )


def _already_managed_error(other: ManagedService) -> BadInput:
    definition = other.definition()
    return BadInput(
        f"{definition.text} already belongs to the role {definition.role}",
        hint="list all units and addresses of a role in one `polity service add`. Each can have only one "
        "role. To remove a unit from its group, repeat that group's command with --drop",
    )


def _check_no_unit_forgotten(before: Definition, after: Definition, dropped: Collection[str]) -> None:
    forgotten = [unit for unit in before.units if unit not in after.units and unit not in dropped]
    if not forgotten:
        return
    if any(map(is_mount, forgotten)):
        alternative = "Or pause the role, and run `polity service remove` on all nodes first"
    else:
        alternative = "To remove a unit from the group, use --drop"
    raise BadInput(
        f"refusing the change: this command omits {', '.join(forgotten)} from the role {before.role}, which "
        "would allow it to start on every node",
        hint=f"list all of the role's units again. {alternative}",
    )


def _check_role_kept(before: Definition, after: Definition, *, has_default_role: bool) -> None:
    if before.role == after.role:
        return
    if before.mounts or (has_default_role and not after.is_plain):
        raise BadInput(
            f"{before.text} belongs to the role {before.role}; changing that to {after.role} could let it "
            "run on two nodes",
            hint=f"use {shell_option('--role', before.role)} on each node",
        )


def check_cluster(
    session: Session, service: ManagedService, definition: Definition, interruption: Stop, timeout_s: float
) -> list[str]:
    """Raise PolityError unless the other nodes allow this definition. Returns warnings.

    This needs a quorum, without which the resources would stop, and start nowhere.
    """
    role = definition.role
    tenure = session.tenure_of(role, deadline=Deadline(timeout_s))
    warnings = _check_preferred_node(session, service, definition)
    warnings += role_conflicts.check(session, service, definition, Deadline(timeout_s))
    warnings += address_conflicts.check_network(session, definition, timeout_s)
    warnings += disk_fence.admit(session.node, service.definition(), definition)
    lasting = _changed_lasting_resources(service, definition)
    if lasting and not tenure.is_paused:
        raise BadInput(
            f"{role} must be paused for this change, because {', '.join(lasting)} could otherwise be left "
            "active on another node",
            hint=f"when you can afford downtime, stop {role} with `polity pause`, repeat this `polity "
            "service add` on each node, and then use `polity resume`",
        )
    if not definition.is_plain:
        _check_holder_has_lock(session, role, interruption, timeout_s)
    return warnings


def _check_preferred_node(session: Session, service: ManagedService, definition: Definition) -> list[str]:
    """Raise BadInput if --prefer is an unknown node. If the value is unchanged, return a warning instead."""
    preferred_node = definition.prefer
    if preferred_node is None:
        return []
    nodes = {member.name for member in session.members()}
    nodes |= {voter.node for voter in session.voter_list().voters}
    if known_as(preferred_node, nodes) in nodes:
        return []
    problem = (
        f"there is no node named {preferred_node}, so it cannot be the preferred node of {definition.role}"
    )
    if service.definition().prefer == preferred_node:
        return [problem]
    raise BadInput(
        problem,
        hint=f"use --prefer with one of {', '.join(sorted(nodes))}, "
        f"or join {preferred_node} to the cluster first",
    )


def _changed_lasting_resources(service: ManagedService, definition: Definition) -> list[str]:
    """Return the added and dropped units that a node would leave active if its definition omitted them."""
    if service not in ManagedService.all():
        return []
    changed = set(service.definition().units) ^ set(definition.units)
    states = inspection.look(sorted(changed))
    return [unit for unit, state in states.items() if kind_of(unit, state).stays_active_if_omitted(state)]


def _check_holder_has_lock(session: Session, role: str, interruption: Stop, timeout_s: float) -> None:
    deadline = Deadline(QUERY_TIMEOUT_S)  # a holder takes its lock just after its role
    while True:
        tenure = session.tenure_of(role, deadline=Deadline(timeout_s))
        is_elsewhere = tenure.kind.expires and tenure.holder != session.node
        if not is_elsewhere or session.tenure_of(lock_of(role)).holder:
            return
        if not deadline.left_s() or interruption.wait(_POLL_S):
            raise Unfit(
                f"refusing to add the service: {tenure.holder} runs {role} with `polity run`, "
                "which does not verify that the service has stopped",
                hint=f"if {tenure.holder} uses `polity run`, edit its unit to start the program directly, "
                "and stop the `polity run` process when you can afford downtime. "
                f"After that, run this command on {tenure.holder} first, and then on this node",
            )

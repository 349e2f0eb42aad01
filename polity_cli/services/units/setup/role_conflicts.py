"""Checks that no job uses the role of a new service, and that no other role has its resources."""

import os
from collections.abc import Collection, Iterable, Iterator, Mapping

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations import uses
from polity_cli.core.operations.reports import read_reports, remaining_resources
from polity_cli.core.operations.retirement import silent_nodes
from polity_cli.core.wire.accounts import SAME_IDS_HINT, describe_different_ids
from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.managed_services import (
    Findings,
    Match,
    Overlap,
    RoleResources,
    managed_services_by_role,
)
from polity_cli.core.wire.report import NodeReport, Origin, WorkReport
from polity_cli.errors import BadInput, Unfit
from polity_cli.services.units.definition import Definition, is_mount
from polity_cli.services.units.dropins.accounts import account_ids
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources import disks
from polity_cli.services.units.setup import mirrors
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.system.shell import shell_option, shell_word


def check(session: Session, service: ManagedService, definition: Definition, deadline: Deadline) -> list[str]:
    """Raise BadInput if the definition would create a conflict. Return warnings. Raises PolityError.

    An existing conflict does not prevent the operator from changing an option. `polity status` shows it.
    """
    role = session.name_of(definition.role, deadline=deadline)
    use = uses.read(session, role, deadline)
    reports = read_reports(session)
    known = current_resources(service) if service.definition().role == definition.role else set()
    if not known:
        check_no_job(role, reports, is_recorded_as_job=use is not None and use.kind is Kind.JOB)
    reports.pop(session.node, None)  # the local files have more detail, and `choose_service` has checked them
    services = managed_services_by_role(reports)
    if service.command() and not known:
        old_role = session.name_of(service.definition().role, deadline=deadline)
        if old_role != role:
            _check_old_role_idle(session, old_role, services.pop(old_role, {}), deadline)
    exclusive = (*definition.addresses, *definition.mounts)
    if not exclusive:
        return []
    if os.geteuid() == 0 and (resource := mirrors.resource_of(definition)):
        mirrors.check_name(role, resource.name, services)
        before = service.definition()
        if (before.fence, before.disk_layers) != (definition.fence, definition.disk_layers):
            mirrors.check_new_replica(session, resource)
    own = _report_of(role, definition)._replace(account_ids=account_ids(definition))
    warnings = list(check_resources(own, services, known))
    if difference := describe_different_ids(role, {**services.get(role, {}), session.node: own}):
        warnings.append(f"{difference}. To fix this, {SAME_IDS_HINT}")
    # A node that has left may only be rebooting.
    silent = {node.name for node in remaining_resources(session)} - {session.node, *reports}
    if silent:
        warnings.append(
            f"{', '.join(sorted(silent))} sent no status report. Make sure that no role other than {role} "
            f"uses {' or '.join(exclusive)} there"
        )
    return warnings


def check_default_role(session: Session, definition: Definition, deadline: Deadline) -> None:
    """Raise BadInput if a new role that polity has named has a unit of another role. Raises PolityError.

    The name depends on the order of the units, so this is probably the same service. With --role, the user
    can run the same units as separate services.
    """
    role = session.name_of(definition.role, deadline=deadline)
    reports = read_reports(session)
    services = managed_services_by_role(reports)
    if role in services:
        return
    check_units(definition, services)
    if len(definition.services) < 2:
        return
    silent = silent_nodes(session, reports, deadline)
    if silent and not _is_recorded_as_service(session, role, deadline):
        _check_other_default_roles(session, definition, services, silent, deadline)


def _check_other_default_roles(
    session: Session,
    definition: Definition,
    reported: Collection[str],
    silent: Iterable[str],
    deadline: Deadline,
) -> None:
    """Raise BadInput if a `silent` node may have these units in another order.

    The voters know only the names of its roles, and another order would have given the name of another unit.
    """
    for unit in definition.services[:-1]:
        role = session.name_of(ManagedService.of(unit).stem, deadline=deadline)
        if role not in reported and _is_recorded_as_service(session, role, deadline):
            raise BadInput(
                f"{', '.join(sorted(silent))} did not answer, and may have {unit} in the role {role}. Under "
                f"the second role {definition.role}, it would run on two nodes",
                hint=f"if this is the same service, list its units as you did there, and add "
                f"{shell_option('--role', role)}. If it is a separate one, add "
                f"{shell_option('--role', definition.role)}",
            )


def _is_recorded_as_service(session: Session, role: str, deadline: Deadline) -> bool:
    use = uses.read(session, role, deadline)
    return use is not None and use.kind is Kind.SERVICE


def check_units(definition: Definition, services: Mapping[str, Mapping[str, WorkReport]]) -> None:
    """Raise BadInput if one of these services has one of the definition's service units."""
    for role, works in services.items():
        members = {*work.members for work in works.values()}
        if shared := [unit for unit in definition.services if unit in members]:
            nodes = [node for node, work in works.items() if set(shared).intersection(work.members)]
            raise BadInput(
                f"the role {role} on {', '.join(nodes)} already has {', '.join(shared)}. Under the second "
                f"role {definition.role}, it would run on two nodes",
                hint="if this is the same service, run the command that `polity export` shows on "
                f"{nodes[0]}. If it is a separate one, add "
                f"{shell_option('--role', definition.role)}",
            )


def check_no_race(
    session: Session,
    definition: Definition,
    known: Collection[str],
    deadline: Deadline,
    *,
    is_new_default_role: bool,
) -> None:
    """Raise Unfit if another role has added one of the new resources since `check`. Raises PolityError.

    Call this once the service is in this node's report. If two `add` commands run at the same time, at least
    one then sees the other.
    """
    role = session.name_of(definition.role, deadline=deadline)
    reports = read_reports(session, fresh_s=None, deadline=deadline)
    reports.pop(session.node, None)
    services = managed_services_by_role(reports)
    try:
        list(check_resources(_report_of(role, definition), services, known))
        if is_new_default_role and role not in services:
            check_units(definition, services)
    except BadInput as error:
        raise Unfit(
            f"{definition.text} was added to {role}, but a conflicting service was added at the same "
            f"moment: {error}",
            hint="remove one of the two with `polity service remove`, on its node",
        ) from None


def has_new_disk_or_address(definition: Definition, known: Collection[str]) -> bool:
    """Return whether the definition has a disk or address that is not `known` here."""
    exclusive = (*definition.addresses, *definition.mounts)
    return any(resource.partition("/")[0] not in known for resource in exclusive)


def _report_of(role: str, definition: Definition) -> WorkReport:
    own = WorkReport(role=role, members=definition.resources, fence=definition.fence or Fence.NONE)
    return Findings(disks=tuple(map(disks.disk_of, definition.mounts))).added_to(own)


def current_resources(service: ManagedService) -> set[str]:
    """Return the resources of the current definition. Other nodes see them in this node's report."""
    if not service.command():
        return set()
    return {resource.partition("/")[0] for resource in service.definition().resources}


def _check_old_role_idle(session: Session, role: str, nodes: Collection[str], deadline: Deadline) -> None:
    """Raise BadInput if these nodes, or a holder, could run the service under its former role."""
    tenure = session.tenure_of(role, deadline=deadline)
    possible_holders = {session.tenure_of(lock_of(role), deadline=deadline).holder}
    if not tenure.is_paused:
        possible_holders |= {tenure.holder, *nodes}
    others = sorted(node for node in possible_holders if node and node != session.node)
    if others:
        raise BadInput(
            f"refusing the new name: the role is still called {role} on {', '.join(others)}, so the service "
            "could run twice, once under each name",
            hint=f"use {shell_option('--role', role)}. To rename the role, stop the service with `polity "
            "pause`, and then repeat this command on each node",
        )


def check_no_job(role: str, reports: Mapping[str, NodeReport], *, is_recorded_as_job: bool) -> None:
    """Raise BadInput if a job has the role. One that has never run shows only in the reports."""
    nodes = [
        node
        for node, report in reports.items()
        if any(work.role == role and work.origin == Origin.TIMER for work in report.work)
    ]
    hint = "use a different --role on all nodes"
    if nodes:
        raise BadInput(
            f"refusing to add the service: {role} is the role of a job on {', '.join(nodes)}, "
            "which could then no longer run",
            hint=hint,
        )
    if is_recorded_as_job:
        raise BadInput(
            f"refusing to add the service: {role} is the role of a job, which could then no longer run",
            hint=f"{hint}. If that job no longer exists, run `polity forget {shell_word(role)}`",
        )


def check_resources(
    own: WorkReport, services: Mapping[str, Mapping[str, WorkReport]], known: Collection[str]
) -> Iterator[str]:
    """Raise BadInput if another role has a resource of `own` that is not `known` here. Yields warnings."""
    partners = services.get(own.role, {})
    own_resources = RoleResources.of([own, *partners.values()])
    for role, works in services.items():
        if role == own.role:
            continue
        other_resources = RoleResources.of(works.values())
        logger.debug("comparing %s with %s of the role %s", own_resources, other_resources, role)
        for overlap in own_resources.overlaps(other_resources):
            verb = "has" if overlap.match is Match.SAME else "may have"
            text = f"the role {role} on {', '.join(works)} {verb} {overlap.text} too"
            if overlap.is_conflict and overlap.member not in known:
                raise BadInput(
                    f"{text}. Adding it to {own.role} would let two nodes use it at once",
                    hint=_conflict_hint(overlap, role, works),
                )
            yield f"{text}, and nothing prevents the two roles from using it at once"


def _conflict_hint(overlap: Overlap, role: str, works: Mapping[str, WorkReport]) -> str:
    hint = f"if this is the same service, use {shell_option('--role', role)}"
    if not any(work.is_running for work in works.values()):
        hint += ". If that role was removed from all nodes, retire it with `polity forget`"
    if not is_mount(overlap.member):
        return f"{hint}. Otherwise choose another address"
    if overlap.is_share and overlap.match is Match.SAME:
        return (
            f"{hint}. If both may use the share at once, mount it on each node, and leave it out of both "
            "services"
        )
    if overlap.is_share:
        return f"{hint}. If the shares are separate, use another mount point"
    if overlap.match is Match.SAME:
        return f"{hint}. A separate disk needs its own UUID, even if it is a clone"
    return f"{hint}. If the disks are separate, mount each by UUID="

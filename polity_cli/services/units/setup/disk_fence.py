"""Validates and tests `--fence disk`, and unfences the disk when the last node stops using that fence."""

import os

from polity_cli.core.client.session import Session
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.operations.retirement import silent_nodes
from polity_cli.core.wire.fence import Fence
from polity_cli.errors import PolityError, StillWorking
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.setup.supervisor_state import session_for, state_of
from polity_cli.services.units.storage.registry import storage_of
from polity_cli.system.clock import Deadline
from polity_cli.system.manual import manual_page

_MANUAL_UNFENCE_HINT = f'See "Freeing a disk" in {manual_page("guides/disk-fence.md")}.'


def admit(node: str, before: Definition, after: Definition) -> list[str]:
    """Raise BadInput or Unfit if a definition starts to rely on storage that cannot fence.

    Return warnings.
    """
    if after.fence != Fence.DISK:
        return []
    if (before.fence, before.disk_layers) == (after.fence, after.disk_layers):
        return []
    if os.geteuid():
        return ["the disk was not checked, because that requires root"]
    warnings = storage_of(after).admit(node)
    if before.mounts and before.fence != Fence.DISK:
        warnings.append(
            "a node with another fence may be unable to take over, so run this command on every node"
        )
    return warnings


def leave(command: SupervisorCommand, definition: Definition, *, had_fence: bool) -> str:
    """Unfence the storage if no other node uses the fence. Return a message for the operator, or "".

    Call this only after this node's report shows the change. If several nodes change at once, at least one of
    them then sees that no user of the fence remains.
    """
    if not definition.mounts:
        return ""
    disk = f"The disk of {definition.role}"
    try:
        storage = storage_of(definition)
        storage.forget()
        if not storage.is_fenced():
            return ""
    except (PolityError, OSError) as error:
        return f"{disk} may still refuse writes: {error}. {_MANUAL_UNFENCE_HINT}" if had_fence else ""
    try:
        with session_for(command) as session:
            if why := _why_keep(session, definition.role):
                return f"{disk} stays fenced, and may refuse writes from this node: {why}"
            storage.unfence(session)
    except (PolityError, OSError) as error:
        return f"{disk} {storage.left_over_risk}: {error}. {_MANUAL_UNFENCE_HINT}"
    return f"{disk} is no longer fenced, because no node uses --fence disk for it."


def _why_keep(session: Session, role: str) -> str:
    """Return why the disk must stay fenced, or "".

    An unreachable node may be paused with the disk mounted.
    """
    deadline = Deadline(QUERY_TIMEOUT_S)
    reports = read_reports(session, roles=[session.name_of(role, deadline=deadline)])
    reports.pop(session.node, None)
    users = [
        node for node, report in reports.items() if any(work.fence == Fence.DISK for work in report.work)
    ]
    if users:
        return f"--fence disk is still set up on {', '.join(users)}."
    if silent := silent_nodes(session, reports, deadline):
        return f"{', '.join(silent)} did not answer, and may still have --fence disk. {_MANUAL_UNFENCE_HINT}"
    return ""


def prove_refusal(node: str) -> list[str]:
    """Raise PolityError unless the storage rejects this node for every role for which it is a standby."""
    services = [service for service in ManagedService.all() if service.definition().fence == Fence.DISK]
    standing_by = [service for service in services if not state_of(service).may_have_active_resources]
    if not standing_by:
        raise StillWorking(
            f"the fence was not tested: {node} is not a standby for any service with --fence disk",
            hint="run this on a standby, while another node holds the role",
        )
    lines = []
    for service in services:
        definition = service.definition()
        seen = (
            storage_of(definition).prove_refusal(node)
            if service in standing_by
            else ["not tested, because it is running on this node"]
        )
        lines += [f"{definition.role}: {text}" for text in seen]
    return lines

"""Checks a DRBD node for `polity service add`, and implements `polity service accept-loss`."""

from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.mirrors import has_mirror
from polity_cli.core.wire.report import WorkReport
from polity_cli.errors import BadInput, StillWorking, Unfit
from polity_cli.roles.run.work_lock import node_with_work
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.storage import registry
from polity_cli.services.units.storage.mirror import drbd, handler, identity, marks, rules
from polity_cli.services.units.storage.mirror.marks import Copy, Mark
from polity_cli.services.units.storage.mirror.resources import Resource
from polity_cli.services.units.storage.mirror.rules import Current, DiskState
from polity_cli.services.units.storage.mirror.storage import MirrorStorage
from polity_cli.system.clock import Deadline, utc
from polity_cli.system.shell import shell_word


def resource_of(definition: Definition) -> Resource | None:
    """Return the DRBD resource that a definition protects with --fence disk, if any. Raises Unfit."""
    storage = registry.storage_of(definition) if definition.fence == Fence.DISK else None
    return storage.resource() if isinstance(storage, MirrorStorage) else None


def forget_former_mirror(before: Definition, after: Definition) -> None:
    """Clear `was_proven` for a DRBD resource whose mounts were removed from the definition.

    Nothing would notice if its replica fell behind.
    """
    if before.mounts == after.mounts:
        return
    with suppress(Unfit, OSError):  # a resource that was taken apart cannot be found
        former = resource_of(before)
        if former is not None and former != resource_of(after):
            handler.forget_proof(former.name)


def check_name(role: str, resource: str, services: Mapping[str, Mapping[str, WorkReport]]) -> None:
    """Raise BadInput if another node pairs this role or this DRBD resource differently.

    The mark is stored under the resource's name, so all nodes must agree.
    """
    for other_role, reports_by_node in services.items():
        for node, work in reports_by_node.items():
            if has_mirror(work) and (other_role == role) != (work.mirror == resource):
                raise BadInput(
                    f"{other_role} uses the DRBD resource {work.mirror} on {node}, but {role} uses "
                    f"{resource} on this node",
                    hint="use the same role and DRBD resource name on both nodes, and different names for "
                    "each mirror",
                )


def check_new_replica(session: Session, resource: Resource) -> None:
    """Raise Unfit if the mark would make polity overwrite or demote this replica. Raises PolityError.

    The mark remains after a service is removed, so this replica may have been used since it was written.
    """
    mark = marks.read(session, resource.name)
    replica = drbd.observe(resource.minor)
    if mark.node in ("", session.node) or replica.disk is DiskState.INCONSISTENT:
        return
    known = f"{mark.node} is recorded as having the only up-to-date copy of {resource.name}"
    if not replica.sees_peer_disk:
        raise Unfit(
            f"refusing to add the service: {known}, so polity could overwrite the copy on {session.node}",
            hint="first connect both DRBD nodes, with their disks attached; /proc/drbd should show "
            "cs:Connected",
        )
    if replica.is_primary:
        raise Unfit(
            f"refusing to add the service: {known}, so polity would stop the service on {session.node}",
            hint=f"when you can afford downtime, run `drbdadm secondary {resource.name}` here, and then "
            "repeat this command",
        )


class Loss(NamedTuple):
    """What a start on `copy` would lose, as of this `mark`."""

    mark: Mark
    copy: Copy
    text: str

    @property
    def is_confirmation(self) -> bool:
        """Whether the mark names this node with another disk ID, so that perhaps nothing is lost."""
        return self.mark.seen_by(self.copy) is Current.UNCONFIRMED

    def accept(self, session: Session) -> None:
        """Make this copy the current one. Raises PolityError."""
        marks.write(session, self.mark, Current.ACCEPTED, self.copy)


def find_loss(session: Session, role: str, resource: Resource, deadline: Deadline) -> Loss | None:
    """Return None if this node's copy can start without a loss. Raises PolityError if it cannot at all."""
    mark = marks.read(session, resource.name)
    replica = drbd.observe(resource.minor)._replace(was_proven=handler.was_proven(resource.name))
    if not replica.is_usable:
        raise Unfit(
            f"{session.node} has no complete copy of {resource.name}: its disk is {replica.disk}",
            hint="bring back the node or disk with the latest data. If it is lost, run this command on the "
            "other node, or make a new mirror and restore a backup",
        )
    try:
        copy = Copy(session.node, identity.disk_id(resource))
    except OSError as error:
        raise Unfit(
            f"the disk of {resource.name} cannot be read: {error}", hint="see `journalctl -k`"
        ) from None
    if rules.may_promote(mark.seen_by(copy), replica):
        return None
    lock = lock_of(session.name_of(role, deadline=deadline))
    active_node = node_with_work(session, lock, session.tenure_of(lock, deadline=deadline), deadline)
    if active_node not in (None, session.node):
        raise StillWorking(
            f"nothing was changed: {active_node} may still be running {role}",
            hint="if that node is down, wait for its lease to expire, or see `polity service unblock "
            f"{shell_word(role)}`",
        )
    _check_no_better_copy(session, role, deadline)
    since_at = marks.since(session, mark)
    if mark.seen_by(copy) is Current.UNCONFIRMED:
        since = f" since {utc(since_at)}" if since_at else ""
        return Loss(
            mark, copy, f"any data that {copy.node} wrote to a different disk of {resource.name}{since}"
        )
    if mark.seen_by(copy) is Current.OTHER and since_at:
        return Loss(
            mark, copy, f"all data that {mark.node} has written to {resource.name} since {utc(since_at)}"
        )
    return Loss(
        mark, copy, f"any data that the other node wrote to {resource.name} while the nodes were disconnected"
    )


def _check_no_better_copy(session: Session, role: str, deadline: Deadline) -> None:
    """Raise StillWorking if another node is reachable and has a replica that can be promoted."""
    reports = read_reports(session, roles=[role], fresh_s=None, deadline=deadline)
    reports.pop(session.node, None)
    for node, report in reports.items():
        if any(work.role == role and has_mirror(work) and not work.mirror_obstacle for work in report.work):
            raise StillWorking(
                f"nothing was changed: {node} is up, and has an up-to-date copy of the data of {role}",
                hint="restore the DRBD replication link; this node will then resync without losing data",
            )

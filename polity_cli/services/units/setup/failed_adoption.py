"""Undoes an adoption that has failed, and keeps other nodes from adding the service meanwhile.

An undo leaves resources running without a work lock, which the operator must know about. It therefore runs
only inside the `polity service add` that began the adoption. Until that command exits, the node reports the
service as provisional.

An *adoption* puts resources that are already running under polity's control without restarting them.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.operations.retirement import retire_if_last
from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.report import WorkReport
from polity_cli.errors import PolityError, Unfit
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units import pending_change
from polity_cli.services.units.dropins import inspection, layout
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.pending_change import PendingChange
from polity_cli.services.units.resources.addresses import Address
from polity_cli.services.units.resources.states import is_running
from polity_cli.services.units.setup import rollback, uninstall
from polity_cli.services.units.setup.supervisor_state import session_for
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.waits import waiting_for

_LATE_STANDBY_WAIT_S = 5.0
"""A standby whose `add` came just too early to see the adoption has this long to become visible."""
_UNDO_S = 30.0
"""How much longer than its --timeout an `add` normally needs to undo an adoption."""
_POLL_S = 0.5


def undo(
    service: ManagedService, change: PendingChange, failure: str, announce: Callable[[str], None]
) -> str:
    """Undo an adoption if that is safe, and return a description of the result. Raises Unfit.

    `announce` receives a warning just before the first step that leaves a resource unmanaged. It must show
    the warning, and keep signals from interrupting the remaining steps.
    """
    role = change.supervisor_command.value("role")
    adopted = ", ".join(change.adopted)
    with layout.changing():
        try:
            _prepare(service, change)
        except PolityError as error:
            return (
                f"the definition of {role} was saved, but the service failed: {failure}. It stays managed, "
                f"and will be stopped if it keeps failing. The adoption was not undone: {error}"
            )
        announce(f"undoing the adoption of {adopted}. Do not add {role} on another node")
        danger = "Do not add it on another node, or it will run on both"
        try:
            if change.previous_command:  # the units joined an existing service, which must stay managed
                rollback.restore(service, change, failure)
                pending_change.delete(service)
            else:
                _unmanage(service, change)
        except PolityError as error:
            return (
                f"the definition of {role} was saved, but the service failed: {failure}. Undoing that failed "
                f"too: {error}. {adopted} may now run unmanaged on this node. {danger}"
            )
    return (
        f"the change to {role} was rolled back: {failure}. {adopted} now runs unmanaged on this node: "
        f"polity does not manage it. {danger}"
    )


def _prepare(service: ManagedService, change: PendingChange) -> None:
    """Take the steps that leave the service managed. Raises PolityError if the undo must not follow."""
    _check_still_pending(service, change)
    if change.previous_command:
        sleep(_LATE_STANDBY_WAIT_S)
        with session_for(change.supervisor_command) as session:
            check_no_standby_has(session, service.definition().role, change.adopted)
    else:
        _prepare_to_unmanage(service, change)
    _check_still_pending(service, change)


def check_no_standby_has(session: Session, role: str, units: Sequence[str]) -> None:
    """Raise Unfit if another node's definition includes one of these units.

    Unlike `uninstall.check_last_node`, this ignores nodes that do not report. Refusing the undo would keep
    the failing unit in the service group, whose healthy units would then be stopped with it.
    """
    role = session.name_of(role, deadline=Deadline(QUERY_TIMEOUT_S))
    for node, report in read_reports(session, roles=[role], fresh_s=None).items():
        shared = [unit for work in report.work for unit in work.members if unit in units]
        if shared and node != session.node:
            raise Unfit(f"{node} would also start {', '.join(shared)}")


def _prepare_to_unmanage(service: ManagedService, change: PendingChange) -> None:
    joined = Deadline(_LATE_STANDBY_WAIT_S)
    rollback.stop_added_units(service, change)
    sleep(joined.left_s())
    target = uninstall.Target.of(service)
    for unit, state in inspection.look(target.definition.units).items():
        if unit in change.running and not is_running(state):
            raise Unfit(f"{unit} is no longer running")
    uninstall.check_can_unmanage(target)
    with session_for(target.supervisor_command) as session:
        uninstall.check_last_node(session, target.definition.role, Deadline(QUERY_TIMEOUT_S))


def _check_still_pending(service: ManagedService, change: PendingChange) -> None:
    if pending_change.read(service) != change:
        raise Unfit("the service was changed, stopped or pinned in the meantime")


def _unmanage(service: ManagedService, change: PendingChange) -> None:
    """Leave the adopted units running as ordinary units, like `polity service remove --keep-running`."""
    target = uninstall.Target.of(service)
    definition = target.definition
    uninstall.remove(target, keeps_running=True)
    for address in map(Address, definition.addresses):
        if str(address) not in change.running:
            address.remove()
    uninstall.free_locks(target)
    if definition.fence == Fence.DISK:
        rollback.leave_disk_fence(target.supervisor_command, definition)
    with (
        suppress(PolityError),
        session_for(target.supervisor_command) as session,
    ):  # `polity status` reports a role that was not retired
        seats = int(target.supervisor_command.value("max") or 1)
        retire_if_last(session, definition.role, seats, Deadline(QUERY_TIMEOUT_S))
    uninstall.delete_tombstone(service)  # last, so an interrupted removal can be completed (`uninstall.py`)


def wait_for_other_nodes(session: Session, role: str, timeout_s: float, say: Callable[[str], None]) -> None:
    """Wait until no other node can undo an adoption of this service. Raises PolityError if one does so."""
    role = session.name_of(role, deadline=Deadline(timeout_s))
    for node, report in read_reports(session, roles=[role], fresh_s=None).items():
        for work in report.work:
            if work.is_provisional and node != session.node:
                say(f"waiting for `polity service add` on {node}, which is adopting {role}")
                _wait_for_node(session, node, work, Deadline(timeout_s + _UNDO_S))


@waiting_for("`polity service add` on another node")
def _wait_for_node(session: Session, node: str, adopted: WorkReport, deadline: Deadline) -> None:
    hint = f"run this command again after `polity service add` has succeeded on {node}"
    while deadline.left_s() and not session.stop.wait(_POLL_S):
        report = read_reports(session, [node], roles=[adopted.role], fresh_s=None).get(node)
        if report is None or any(work.is_provisional for work in report.work):
            continue
        if any(set(adopted.members) <= set(work.members) for work in report.work):
            return
        raise Unfit(
            f"nothing was changed, because {node} has undone its adoption of {adopted.role}. What it adopted "
            "now runs unmanaged there, and would run on both nodes",
            hint=hint,
        )
    raise Unfit(f"nothing was changed, because {node} has not finished adopting {adopted.role}", hint=hint)

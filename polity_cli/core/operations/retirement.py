"""Forgets a role once its job or service has been removed from the last node."""

from collections.abc import Mapping
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations import uses
from polity_cli.core.operations.reports import clear_role, read_reports, remaining_resources
from polity_cli.core.operations.seats import seat_name
from polity_cli.core.wire.report import NodeReport, Origin, Phase, WorkReport
from polity_cli.system.clock import Deadline
from polity_cli.system.disks import HUNG_S

_REASON = "removed from its last node"


class RoleRemoval(NamedTuple):
    """Why a role was kept: the `nodes` on which it is still set up, or another `obstacle`."""

    nodes: tuple[str, ...] = ()
    obstacle: str = ""

    @property
    def is_retired(self) -> bool:
        return not (self.nodes or self.obstacle)


def retire_if_last(session: Session, role: str, seats: int, deadline: Deadline) -> RoleRemoval:
    """Forget the role if no node uses it. Call this after the local removal. Raises PolityError.

    Each node clears its own report before it reads the others, so at least one of several concurrent removals
    finds no remaining users.
    """
    clear_role(session, role, [session.node])
    users = other_users(session, role, deadline)
    if not users.is_retired:
        return users
    names = [seat_name(role, seat) for seat in range(seats, 0, -1)]
    for name in (*names, *map(lock_of, names)):
        if not (tenure := session.tenure_of(name, deadline=deadline)).is_vacant:
            return RoleRemoval(
                obstacle="it is paused until `polity resume`"
                if tenure.is_paused
                else f"{tenure.holder} holds it"
            )
    for name in names:
        outcome = uses.forget(session, name, deadline=deadline, retry=False, reason=_REASON)
        if outcome.verdict not in (Verdict.FORGOTTEN, Verdict.VACANT):
            return RoleRemoval(obstacle="the voters have not confirmed that it is vacant")
    clear_role(session, role)
    return RoleRemoval()


def other_users(session: Session, role: str, deadline: Deadline, *, but: str = "") -> RoleRemoval:
    """Return the nodes other than `but` on which the role is or may be set up. Raises PolityError."""
    reports = read_reports(session, roles=[role])
    users = (node for node, report in reports.items() if any(map(_is_set_up, report.work)))
    if nodes := tuple(node for node in users if node != but):
        return RoleRemoval(nodes)
    if silent := silent_nodes(session, reports, deadline):
        return RoleRemoval(obstacle=f"{', '.join(silent)} did not answer, and may still have it")
    return RoleRemoval()


def silent_nodes(session: Session, reports: Mapping[str, NodeReport], deadline: Deadline) -> list[str]:
    """Return the other nodes for which there is no usable report. Raises PolityError."""
    # A node that has left may only be rebooting. A node whose disk hangs cannot list its jobs.
    known = {member.name for member in remaining_resources(session)}
    known |= {voter.node for voter in session.voter_list(deadline=deadline).voters}
    heard = {session.node, *(node for node, report in reports.items() if report.pending_s < HUNG_S)}
    return sorted(known - heard)


def _is_set_up(work: WorkReport) -> bool:
    """Return whether a job or service is still set up.

    A stopped managed service counts, because it starts again at boot.
    """
    return work.origin == Origin.TIE or work.phase != Phase.ENDED

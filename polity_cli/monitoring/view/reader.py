"""Reads a view from the voters, from Serf and from the nodes' agents."""

from collections.abc import Collection, Mapping
from enum import IntEnum
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.consensus.drain_marks import is_mark, mark_of, roles_in
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.operations.drains import list_drained
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.operations.seats import split_seat
from polity_cli.core.operations.uses import active_records
from polity_cli.core.wire.report import NodeReport
from polity_cli.errors import NoQuorum
from polity_cli.monitoring.view.queues import (
    read_member_view,
    with_all_queues,
    with_missed_places,
    with_queues,
)
from polity_cli.monitoring.view.view import View
from polity_cli.roles.run.work_lock import node_with_work
from polity_cli.system.clock import Deadline

_LOCK_READ_TIMEOUT_S = 1.5
"""The time limit for reading a work lock's lease. It is short because a metrics scrape may be waiting."""


class Depth(IntEnum):
    """How much to read, named after the function that needs it. Each depth includes the previous ones."""

    PROGRESS = 1
    """The seats, their work locks, and reports."""
    STANDBYS = 2
    """Queues, the notes of unfit standbys, and drain marks."""
    OBJECTIONS = 3
    """The `--with` jobs."""


def read_view(
    session: Session,
    seats: Collection[str] | None = None,
    *,
    depth: Depth = Depth.OBJECTIONS,
    target: str | None = None,
    all_nodes: bool = False,
    registers: Mapping[str, Tenure] | None = None,
    reports: Mapping[str, NodeReport] | None = None,
    fresh_s: float | None = None,
    is_for_display: bool = False,
    deadline: Deadline | None = None,
) -> View:
    """Read a view of some seats, or of the whole cluster.

    The registers are read before the reports, so that no report is older than its node's term.

    Args:
        seats: The seats, by the names that the voters know. The default is all active roles.
        depth: Which of the pure functions the caller will use.
        target: The only standby of interest. The holders are always asked for their reports; without a
            target, so are all nodes in the queues.
        all_nodes: Ask every live node for its report.
        registers: The result of `read_active`, if the caller already has it.
        reports: The reports of all nodes, if the caller already has them.
        fresh_s: Have each node check its disk and configuration, unless it did so this recently.
        is_for_display: Nothing will act on the view, so save queries about nodes that send no report.
        deadline: The limit for the whole read. Without it, each query has the default timeout.

    Raises:
        NoQuorum: The registers could not be read. A missing queue or report is not an error.
        SerfError: The local Serf agent failed.
    """
    deadline = deadline or Deadline(inf)
    lacks_jobs = registers is None and seats is not None and depth is Depth.OBJECTIONS
    if registers is None:
        registers = _read_registers(session, seats, depth, target, deadline)
    view = read_member_view(session)._replace(registers=registers)

    if depth >= Depth.STANDBYS and seats is None:
        view = with_all_queues(session, view, deadline.within(DEFAULT_TIMEOUT_S))
    elif depth >= Depth.STANDBYS and seats:
        view = with_queues(session, view, seats, deadline)

    asked = view.alive if seats is None or all_nodes else _nodes_involved(view, seats, target)
    if view.retired:
        holders = {tenure.holder for name, tenure in registers.items() if not is_mark(name)}
        asked = [node for node in asked if node not in view.retired or node in holders]
    if reports is None:
        roles = _roles_to_report(view, seats, depth)
        reports = read_reports(session, asked, roles=roles, fresh_s=fresh_s, deadline=deadline)
    view = view._replace(reports=reports, silent=set(asked).difference(reports))

    if seats is None:
        seats = roles_in(registers)
        services = filter(view.is_service, seats)
        view = with_missed_places(session, view, services, deadline, is_for_display=is_for_display)
    if lacks_jobs:
        view = _with_jobs(session, view, seats)
    expired = {seat for seat in seats if view.left_on(seat) and _has_lock_expired(session, view, seat)}
    return view._replace(expired_locks=expired) if expired else view


def read_use_view(session: Session, seat: str, tenure: Tenure, deadline: Deadline) -> View:
    """Read a view for `kind_of` and `is_service`, given the seat's tenure. Raises NoQuorum, SerfError."""
    role, _ = split_seat(seat)
    registers = {role: VACANT, seat: tenure}
    for name in list(registers):
        registers.update(active_records(session, name, deadline))
    if tenure.is_paused:
        registers[lock_of(seat)] = session.tenure_of(lock_of(seat), deadline=deadline)
    return View(registers)


def _read_registers(
    session: Session, seats: Collection[str] | None, depth: Depth, target: str | None, deadline: Deadline
) -> dict[str, Tenure]:
    if seats is None:
        return read_active(session, deadline.within(DEFAULT_TIMEOUT_S))
    names = [*seats, *map(lock_of, seats)]
    registers = {}
    if depth >= Depth.STANDBYS and target is not None:
        names.append(mark_of(target))
    elif depth >= Depth.STANDBYS:
        for node, tenure in list_drained(session, deadline.within(DEFAULT_TIMEOUT_S)).items():
            registers[mark_of(node)] = tenure
    for name in names:
        registers[name] = session.tenure_of(name, deadline=deadline.within(DEFAULT_TIMEOUT_S))
    return registers


def _nodes_involved(view: View, seats: Collection[str], target: str | None) -> list[str]:
    """Return the live nodes whose reports matter. Any other node could only delay the read."""
    nodes = {target}
    for seat in seats:
        nodes.update((view.tenure(seat).holder, view.lock(seat).holder))
        if target is None:
            nodes.update(view.places(seat))
    return sorted(node for node in view.alive if node in nodes)


def _roles_to_report(view: View, seats: Collection[str] | None, depth: Depth) -> list[str] | None:
    """Return the roles to ask about, or None for all: only a full report reveals the jobs of a service."""
    if seats is None or depth is Depth.OBJECTIONS:
        return None
    return [*view.names_of(seat) for seat in seats]


def _with_jobs(session: Session, view: View, seats: Collection[str]) -> View:
    """Add the tenures of the `--with` jobs, under a new timeout in case a silent node used up the first."""
    registers = dict(view.registers)
    for seat in seats:
        for job in view.jobs_with(seat):
            registers[job] = session.tenure_of(job)
    return view._replace(registers=registers)


def _has_lock_expired(session: Session, view: View, seat: str) -> bool:
    try:
        return node_with_work(session, lock_of(seat), view.lock(seat), Deadline(_LOCK_READ_TIMEOUT_S)) is None
    except NoQuorum:
        return False

"""Implements `polity service list`, which shows the services in the nodes' status reports."""

from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.common.terminal import columns, printable
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.operations.drains import is_drained, seems_drained
from polity_cli.core.operations.reports import read_reports, remaining_resources
from polity_cli.core.operations.work_locks import blocking_node
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.report import NodeReport, Origin, Phase, WorkReport
from polity_cli.errors import PolityError
from polity_cli.monitoring.view.progress import progress_of_report
from polity_cli.monitoring.view.standbys import why_unfit
from polity_cli.roles.run.waiting.spread import is_preferred_node
from polity_cli.serf.member_status import MemberStatus
from polity_cli.services.units.dropins.guards import guarded_units
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system.clock import Deadline

_HEADINGS = "ROLE", "NODE", "LEASE", "FENCE", "MEMBERS", "STATE"


class _ListedService(NamedTuple):
    """A service on one node."""

    node: str
    work: WorkReport
    why_unfit: str


@click.command(
    "list",
    cls=Command,
    short_help="List the services of all nodes.",
    exits=(2, 7, 8, 130),
    example="polity service list",
)
@with_options
def list_services(options: Options) -> int:
    """List the services on each node, with their role, lease, fence, resources and current state.

    Each node reports its own services, so this works without a quorum. Services that use `polity run` or the
    Python library are listed while their processes are running. The end shows the removed units that cannot
    start on a node, and the nodes that send no report.
    """
    with open_invocation("service list", options) as invocation:
        session = invocation.connect()
        reports = read_reports(session, deadline=invocation.deadline)
        entries = _entries(reports, session.node)
        members = [
            member.name for member in remaining_resources(session) if member.status != MemberStatus.LEFT
        ]
        silent = sorted(node for node in members if node not in reports)
        rows = [_row(entry, _note(session, entry, invocation.deadline)) for entry in entries]
        lines = (
            columns([_HEADINGS, *rows]) if rows else ["No services found; add one with `polity service add`"]
        )
        guarded = {node: list(report.guarded_units) for node, report in reports.items()}
        guarded[session.node] = guarded_units()
        guards = [{"node": node, "units": units} for node, units in sorted(guarded.items()) if units]
        lines += [_guard_line(node, units) for node, units in sorted(guarded.items()) if units]
        if silent:
            lines.append(printable(f"No report from {', '.join(silent)}, so services there may be missing"))
        data = {"services": [_data(entry) for entry in entries], "guarded": guards, "silent": silent}
        return invocation.report(Answer(data, "\n".join(lines)))


def _guard_line(node: str, units: list[str]) -> str:
    hint = "`polity service remove UNIT` there frees a unit"
    return printable(f"On {node}, {', '.join(units)} cannot start after a removal; {hint}")


def _entries(reports: Mapping[str, NodeReport], own_node: str) -> list[_ListedService]:
    entries = [
        _ListedService(node, work, why_unfit(report, work))
        for node, report in reports.items()
        for work in report.work
        if work.kind == Kind.SERVICE and (work.is_running or work.origin == Origin.TIE)
    ]
    reported_here = {entry.work.role for entry in entries if entry.node == own_node}
    entries += [
        _ListedService(own_node, work, "") for work in _own_services() if work.role not in reported_here
    ]
    return sorted(entries, key=lambda entry: (entry.work.role, entry.node))


def _own_services() -> list[WorkReport]:
    """Read this node's services from their files, because a node with a hook sends no reports."""
    try:
        definitions = [service.definition() for service in ManagedService.all()]
    except PolityError, OSError:
        return []
    return [
        WorkReport(
            definition.role,
            origin=Origin.TIE,
            members=definition.resources,
            fence=definition.fence or Fence.NONE,
        )
        for definition in definitions
    ]


def _note(session: Session, entry: _ListedService, deadline: Deadline) -> str:
    """Return a note if the service is blocked or its node is drained, which its report does not show."""
    node, work, _ = entry
    if work.is_starting and (other := blocking_node(session, work.seat, node, deadline)):
        return f" (waiting for it to stop on {other})"
    with suppress(PolityError):
        if seems_drained(session, node) and is_drained(session, node, deadline.within(ANSWER_S)):
            return " (the node is drained)"
    return ""


def _row(entry: _ListedService, note: str) -> tuple[str, ...]:
    node, work, why = entry
    state = _state(entry)
    if is_preferred_node(node, work.prefer):
        state += " (preferred)"
    state += note
    if why:
        state += f": {why}"
    members = " ".join(work.members) or ("(Python)" if work.origin == Origin.BLOCK else "(polity run)")
    lease = f"{work.lease_s} s" if work.lease_s else "?"
    return work.role, node, lease, work.fence or "-", members, state


def _state(entry: _ListedService) -> str:
    phase = entry.work.phase
    if entry.work.without_mount:
        return "without its mount, pinned" if entry.work.is_pinned else "without its mount"
    if entry.work.is_down:
        return "stopped, pinned" if entry.work.is_pinned else "stopped for a job"
    if entry.work.is_pinned:
        return "up, pinned" if progress_of_report(entry.node, entry.work).is_up else "not up, pinned"
    if entry.work.is_unit_stopping:
        return Phase.STOPPING
    if phase == Phase.STANDBY and entry.why_unfit:
        return Phase.UNFIT
    if phase == Phase.ENDED:
        return "not running"
    return phase or "unknown"


def _data(entry: _ListedService) -> dict[str, object]:
    node, work, why = entry
    return {
        "role": work.role,
        "node": node,
        "origin": work.origin,
        "members": work.members,
        "lease": work.lease_s or None,
        "fence": work.fence or None,
        "prefer": work.prefer or None,
        "phase": Phase.STOPPED if work.is_down and not work.without_mount else work.phase or None,
        "unfit": why,
    }

"""`polity service list`."""

from contextlib import suppress

import click

from polity_cli.cli.answer import Answer
from polity_cli.cli.blocked import blocking_node
from polity_cli.cli.invocation import open_invocation
from polity_cli.cli.options import Command, Options, with_options
from polity_cli.cli.terminal import columns, printable
from polity_cli.client.drains import is_drained, seems_drained
from polity_cli.client.reports import read_reports, why_unfit
from polity_cli.client.session import Session
from polity_cli.consensus.uses import Kind
from polity_cli.errors import PolityError
from polity_cli.run.spread import is_home
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import ANSWER_S
from polity_cli.units.definition import Fence
from polity_cli.units.tie import Tie
from polity_cli.wire.report import Origin, Phase, WorkReport


@click.command(
    "list",
    cls=Command,
    short_help="Show what is tied to which role, on all nodes.",
    exits=(2, 7, 8, 130),
    example="polity service list",
)
@with_options
def list_services(options: Options) -> int:
    """Show the services of each node: their roles, members, lease and fence, and what they do there now.

    Each node answers for itself, so this needs no quorum. Services of `polity run` and of Python programs are
    listed while their processes run. Nodes that send no report are named.
    """
    with open_invocation("service list", options) as invocation:
        session = invocation.connect()
        reports = read_reports(session, deadline=invocation.deadline)
        found = [
            (node, work, why_unfit(report, work))
            for node, report in reports.items()
            for work in report.work
            if work.kind == Kind.SERVICE and (work.is_running or work.origin == Origin.TIE)
        ]
        told = {work.role for node, work, _ in found if node == session.node}
        found += [(session.node, work, "") for work in _own_ties() if work.role not in told]
        found.sort(key=lambda it: (it[1].role, it[0]))
        silent = sorted(it.name for it in session.members() if it.status != "left" and it.name not in reports)
        head = "ROLE", "NODE", "LEASE", "FENCE", "MEMBERS", "STATE"
        rows = [
            _row(node, work, why, _remark(session, node, work, invocation.deadline))
            for node, work, why in found
        ]
        lines = columns([head, *rows]) if found else ["No service is known; `polity service add` sets one up"]
        lines += [printable(f"No report from {', '.join(silent)}, so services there may be missing")] * bool(
            silent
        )
        data = {"services": [_data(*it) for it in found], "silent": silent}
        return invocation.report(Answer(data, "\n".join(lines)))


def _own_ties() -> list[WorkReport]:
    """A supervisor reports nothing beside a hook, or if it still runs an earlier version."""
    with suppress(PolityError, OSError):
        return [
            WorkReport(it.role, origin=Origin.TIE, members=it.members, fence=it.fence or Fence.NONE)
            for it in map(Tie.definition, Tie.all())
        ]
    return []


def _remark(session: Session, node: str, work: WorkReport, deadline: Deadline) -> str:
    """What holds the work back, although the node's report does not say so."""
    if work.phase == Phase.STARTING and (other := blocking_node(session, work.seat, node, deadline)):
        return f" (waits for the work on {other} to stop)"
    with suppress(PolityError):
        if seems_drained(session, node) and is_drained(session, node, deadline.within(ANSWER_S)):
            return " (the node is drained)"
    return ""


def _row(node: str, work: WorkReport, why: str, remark: str) -> tuple[str, ...]:
    state = "not running" if work.phase == Phase.ENDED else work.phase or "not known"
    if why and work.phase == Phase.STANDBY:
        state = Phase.UNFIT
    if work.is_pinned:
        state = "up, pinned" if work.phase == Phase.UP else "not up, pinned"
    if is_home(node, work.prefer):
        state += " (home)"
    members = " ".join(work.members) or ("(Python)" if work.origin == Origin.BLOCK else "(polity run)")
    lease = f"{work.lease_s} s" if work.lease_s else "?"
    return work.role, node, lease, work.fence or "-", members, f"{state}{remark}{why and f': {why}'}"


def _data(node: str, work: WorkReport, why: str) -> dict[str, object]:
    return {
        "role": work.role,
        "node": node,
        "origin": work.origin,
        "members": work.members,
        "lease": work.lease_s or None,
        "fence": work.fence or None,
        "prefer": work.prefer or None,
        "phase": work.phase or None,
        "unfit": why,
    }

"""Fetches the nodes' status reports (`wire/report.py`). The state of a node without a report is unknown."""

import shlex
from collections.abc import Collection, Mapping
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.core.transport.port import ANSWER_S, Node
from polity_cli.core.wire.report import CLEAR, REPORT, NodeReport, WorkReport
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, backoff_s, monotonic, time
from polity_cli.system.disks import HUNG_S
from polity_cli.system.shell import shell_word
from polity_cli.system.waits import waiting_for

NOW_S = 0.1
"""The `fresh_s` value that requests current data. It allows for network latency."""
_RETRY_DELAYS_S = 0.01, 0.25
"""The first and longest retry delays for a stale report. A healthy disk needs only the first."""


@waiting_for("the reports of the nodes")
def read_reports(
    session: Session,
    nodes: Collection[str] | None = None,
    *,
    roles: Collection[str] | None = None,
    fresh_s: float | None = NOW_S,
    deadline: Deadline | None = None,
) -> dict[str, NodeReport]:
    """Fetch reports from `nodes` (default: all active) about `roles` (default: all). Raises SerfError.

    Each node runs its self-checks, unless it has done so within `fresh_s` or that is None. Each `clock_at` is
    adjusted to the time at which this function returns.
    """
    awaited = set(active_nodes(session) if nodes is None else nodes)
    deadline = (deadline or Deadline(inf)).within(HUNG_S + ANSWER_S)
    began_s = monotonic()
    rounds = 0
    reports: dict[str, tuple[NodeReport, float]] = {}
    while awaited and deadline.left_s():
        age_s = None if fresh_s is None else fresh_s + monotonic() - began_s
        body = {"fresh_s": age_s, "roles": None if roles is None else list(roles)}
        asked = awaited
        awaited = set()
        for node, answer in session.ask_agents(asked, REPORT, body, deadline.within(ANSWER_S)):
            if (report := NodeReport.of(answer)).is_stale:
                awaited.add(node)
            elif report.clock_at:
                reports[node] = report, monotonic()
        rounds += 1
        if awaited and session.stop.wait(min(backoff_s(rounds, *_RETRY_DELAYS_S), deadline.left_s())):
            break
    now_s = monotonic()
    return {
        node: report._replace(clock_at=report.clock_at + now_s - received_at_s)
        for node, (report, received_at_s) in sorted(reports.items())
    }


def alive_nodes(session: Session) -> list[str]:
    return [node.name for node in session.members() if node.status == MemberStatus.ALIVE]


def active_nodes(session: Session) -> list[str]:
    """Return the live nodes that may have services or jobs."""
    return [node.name for node in remaining_resources(session) if node.status == MemberStatus.ALIVE]


def remaining_resources(session: Session) -> list[Node]:
    """Return Serf's members, except for other nodes on which `polity leave` has succeeded."""
    return [node for node in session.members() if not node.is_retired or node.name == session.node]


def cluster_time(reports: Mapping[str, NodeReport], voters: Collection[str]) -> float:
    """Return the median of the voters' clocks as a Unix time, or the local time if there are no reports."""
    clocks = [report.clock_at for node, report in reports.items() if node in voters]
    if len(clocks) < 3:  # the median of two clocks may be the wrong one
        clocks = [report.clock_at for report in reports.values()]
    # `statistics.median_low` would load `decimal` and `fractions` into every agent and supervisor.
    return sorted(clocks)[(len(clocks) - 1) // 2] if clocks else time()


def clear_command(role: str, node: str) -> str:
    return f"polity clear --node {shlex.quote(node)} {shell_word(role)}"


def clear_role(
    session: Session, role: str, nodes: Collection[str] | None = None, *, keeps_managed_service: bool = False
) -> dict[str, WorkReport]:
    """Make these nodes (default: all active) clear their reports of a role, and return those reports."""
    asked = active_nodes(session) if nodes is None else nodes
    answers = session.ask_agents(
        asked, CLEAR, {"role": role, "keeps_tie": keeps_managed_service}, Deadline(ANSWER_S)
    )
    return {node: WorkReport.of(answer) for node, answer in answers}

"""Decides which nodes can take a seat over, and why the others cannot."""

from collections.abc import Sequence
from enum import Enum
from typing import NamedTuple

from polity_cli.core.consensus.places import Place
from polity_cli.core.operations.seats import split_seat
from polity_cli.core.wire.report import NodeReport, Phase, WorkReport
from polity_cli.monitoring.view.view import StandbyNote, View


class Eligibility(Enum):
    """Whether a node can take over. All values after UNKNOWN are reasons why it is not eligible."""

    READY = "ready"
    """The node is in the queue, and its report shows no problem."""
    UNKNOWN = "unknown"
    """No problem is known, but the node's report or the queue is missing."""
    DOWN = "down"
    STRAY = "stray"
    """A resource of the service is running on the node and cannot be stopped."""
    UNFIT = "unfit"
    """A check fails on the node, its last start failed, or it has a disk or configuration error."""
    DRAINED = "drained"
    """The node will stand by again once it is undrained."""
    LEAVING = "leaving"
    """`polity leave` has been run on the node."""
    WITHDRAWN = "withdrawn"
    """The node reports that it does not wait for this seat, whatever the queue says."""
    NOT_QUEUED = "not_queued"


class StandbyNode(NamedTuple):
    """One node's ability to take a seat over. `why` is a clause such as "it is drained"."""

    node: str
    state: Eligibility
    why: str = ""
    place: Place | None = None
    """The node's place in the queue. A place can outlive its process by a minute."""

    @property
    def is_waiting(self) -> bool:
        """Whether the node is in the queue, and nothing is known that would prevent a failover to it."""
        return self.place is not None and self.state in (Eligibility.READY, Eligibility.UNKNOWN)

    @property
    def is_unfit(self) -> bool:
        return self.state in (Eligibility.UNFIT, Eligibility.STRAY)


def standbys(view: View, seat: str) -> dict[str, StandbyNode]:
    """Return the eligibility of each node that waits for the seat or reports its role, in serving order."""
    places = view.places(seat)
    work = view.work(seat)
    nodes = dict.fromkeys([*places, *view.notes.get(view.role_of(seat), ()), *work])
    return {node: _assess(view, seat, node, places.get(node), work.get(node, ())) for node in nodes}


def standby(view: View, seat: str, node: str) -> StandbyNode:
    """Return the eligibility of one node, which need not have the service at all."""
    return _assess(view, seat, node, view.places(seat).get(node), view.work(seat).get(node, ()))


def waiting(view: View, seat: str) -> list[str]:
    """Return the nodes that are expected to take the seat over, the next holder first."""
    return [node for node, candidate in standbys(view, seat).items() if candidate.is_waiting]


def why_unfit(report: NodeReport, work: WorkReport) -> str:
    """Return why this service or job may not start on the node that sent `report`, or an empty string."""
    if work.why:
        return work.why
    if report.fault and work.phase != Phase.ENDED:
        return report.fault
    return f"its last start failed: {work.failure}" if work.failure else ""


def may_start_later(work: WorkReport) -> bool:
    """Return whether a service could start on its node once any disk or configuration error is fixed."""
    return not why_unfit(NodeReport(), work) and work.phase != Phase.STOPPED


def _assess(view: View, seat: str, node: str, place: Place | None, runs: Sequence[WorkReport]) -> StandbyNode:
    state, why = _eligibility(view, seat, node, runs, is_queued=place is not None)
    return StandbyNode(node, state, why, place)


def _eligibility(
    view: View, seat: str, node: str, runs: Sequence[WorkReport], *, is_queued: bool
) -> tuple[Eligibility, str]:
    if node not in view.alive:
        return (
            Eligibility.DOWN,
            "it is down" if node in view.members else "it is not a member of the Serf cluster",
        )
    role = view.role_of(seat)
    note = view.notes.get(role, {}).get(node)
    reports_standby = any(work.phase == Phase.STANDBY for work in runs)
    if reports_standby and is_queued:
        note = None  # A process that was killed cannot withdraw its note.
    is_holder = bool(runs) and not reports_standby and node in view.holders_of(role)

    why = ""
    if node in view.reports and not is_holder and (runs or is_queued or note):
        why = _reported_problem(view.reports[node], runs)
    if note is not None and not note.is_drained:
        why = why or note.why
    if why and _is_stray(note, runs):
        return Eligibility.STRAY, why
    if node in view.leaving:
        return Eligibility.LEAVING, "it is leaving the cluster"
    if why:
        return Eligibility.UNFIT, why

    if is_holder:
        return Eligibility.WITHDRAWN, "it already holds the role"
    if why := _why_withdrawn(seat, runs):
        return Eligibility.WITHDRAWN, why
    if node in view.drained and (is_queued or reports_standby or note):
        return Eligibility.DRAINED, "it is drained"
    if role not in view.queues:
        return Eligibility.UNKNOWN, "no voter has listed the standbys"
    if not is_queued:
        return Eligibility.NOT_QUEUED, "it is not a standby"
    if node not in view.reports:
        return Eligibility.UNKNOWN, "it has not sent a status report"
    return Eligibility.READY, ""


def _reported_problem(report: NodeReport, runs: Sequence[WorkReport]) -> str:
    """Return the problem in a node's report, or an empty string.

    A fault counts even if no run is listed, because a run that is not reported needs the disk too.
    """
    return max((why_unfit(report, work) for work in runs), default=report.fault)


def _is_stray(note: StandbyNote | None, runs: Sequence[WorkReport]) -> bool:
    if note is not None and note.is_stray:
        return True
    return any(work.phase == Phase.BLOCKED for work in runs)


def _why_withdrawn(seat: str, runs: Sequence[WorkReport]) -> str:
    """Return why none of a node's runs would acquire this seat, or an empty string."""
    if any(work.has_withdrawn for work in runs):
        return "it is not a standby"
    _, number = split_seat(seat)
    running = [work for work in runs if work.is_running]
    if running and not any(work.role == seat or work.seats >= number for work in running):
        return f"it is not a standby for seat {number}"
    return ""

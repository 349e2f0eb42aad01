"""Collects the events of a service that its role's log does not show, for `polity log`.

A role often moves before the service has stopped, and it does not move when a changed definition causes a
restart. Kills, such restarts, pins, blocks and unblocks therefore come from the log of the work lock. A
partitioned node cannot write to any log, so its latest kill and quorum losses come from its status report.

If a supervisor dies during a shutdown, the log shows only that the role was released late. A kill by systemd
during a cold backup or a pin appears once the unit starts again or the role moves. Two kinds of kill may
appear only in the journal: a timeout during `systemctl restart`, whose result systemd clears at once, and
workers in login sessions that ExecStopPost= kills.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus import endings
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.operations.seats import split_seat
from polity_cli.core.wire.report import LostQuorum, NodeReport, latest_kills
from polity_cli.errors import PolityError
from polity_cli.monitoring.status.blocks import BlockedPeriod, blocks_in
from polity_cli.monitoring.status.node_problems import duration
from polity_cli.monitoring.status.role_log import RoleLog
from polity_cli.roles.run import pins, reasons
from polity_cli.system.clock import Deadline, time

_SHOWN_REASONS = (reasons.WORK_KILLED, endings.CHANGED, reasons.UNBLOCKED, pins.PIN, pins.UNPIN)
_CLOCK_ERROR_S = 1
_LOST_QUORUM = "stopped the service, because this node could not reach a quorum"


class WorkEvent(NamedTuple):
    """An event of a service at the Unix time `at`.

    `node` is empty if the voters do not have the log entry that identifies it.
    """

    at: int
    node: str
    text: str


def work_events(
    session: Session, seat: str, role_log: RoleLog, limit: int, deadline: Deadline
) -> list[WorkEvent]:
    """Return the events since the start of `role_log`, oldest first, as far as voters and nodes answer."""
    if not role_log.may_be_managed_service:
        return []
    events: list[WorkEvent] = []
    with suppress(PolityError):
        lock_log = _read_lock_log(session, seat, limit, deadline)
        events += map(_event_of, blocks_in(role_log.entries, lock_log, int(time())))
        events += events_in(lock_log)
        if lock_log or any(map(_may_hide_lost_quorum, role_log.entries)):
            role, _ = split_seat(seat)
            reports = read_reports(session, roles=[seat, role], fresh_s=None, deadline=deadline)
            kills = list(_reported_kills(reports, events))
            events += kills
            events += lost_quorums(reports, role_log.entries)
    events = [event for event in events if event.at >= role_log.entries[-1].at]
    return sorted(events, key=lambda event: event.at)


def _read_lock_log(session: Session, seat: str, limit: int, deadline: Deadline) -> list[HistoryEntry]:
    """Return the log of the seat's work lock, which only a managed service has. Raises PolityError."""
    lock = session.tenure_of(lock_of(seat), deadline=deadline)
    if lock.is_unused:
        return []
    return session.tenures(lock_of(seat), current=lock, limit=2 * limit, deadline=deadline)


def _event_of(block: BlockedPeriod) -> WorkEvent:
    if block.until is None:
        text = "blocked since then, because the service may still be running on this node"
    else:
        text = (
            f"blocked for {duration(block.until - block.since)}, because the service might still have been "
            "running on this node"
        )
    return WorkEvent(block.since, block.node, text)


def events_in(log: Sequence[HistoryEntry]) -> Iterator[WorkEvent]:
    """Yield the events in the log of a work lock, oldest first."""
    holders = {entry.term: entry.holder for entry in log}
    for entry in reversed(log):
        if entry.reason.startswith(_SHOWN_REASONS):
            yield WorkEvent(entry.at, entry.holder or holders.get(entry.term - 1) or "", entry.reason)


def _reported_kills(reports: Mapping[str, NodeReport], logged: Sequence[WorkEvent]) -> Iterator[WorkEvent]:
    """Yield the kills that are in the reports, but not among the `logged` events."""
    for node, report in reports.items():
        times: set[int] = set()
        for work in report.work:
            times.update(map(int, latest_kills([*work.kills, str(work.killed_at)])))
        for event in logged:
            if event.node == node and event.text == reasons.WORK_KILLED:
                # The voters record a kill when the lock is released, which may be much later.
                times.discard(max((at for at in times if at <= event.at + _CLOCK_ERROR_S), default=0))
        for at in sorted(times):
            yield WorkEvent(at, node, reasons.WORK_KILLED)


def _may_hide_lost_quorum(entry: HistoryEntry) -> bool:
    """Return whether a term ended without a reason from its holder, as after a crash or a partition."""
    return entry.ending.may_be_outage


def lost_quorums(reports: Mapping[str, NodeReport], role_log: Sequence[HistoryEntry]) -> Iterator[WorkEvent]:
    """Yield an event for each term in the log whose holder reports that it has lost the quorum."""
    ends = [inf, *(entry.at for entry in role_log)]
    for entry, end_at in zip(role_log, ends, strict=False):
        if entry.holder is None or entry.holder not in reports:
            continue
        for loss in _losses_in(reports[entry.holder]):
            if loss.term == entry.term:
                # Keep the event within its term in the output, even if the node's clock is wrong.
                at = max(min(loss.at, end_at - 1), entry.at)
                yield WorkEvent(int(at), entry.holder, _LOST_QUORUM)


def _losses_in(report: NodeReport) -> Iterator[LostQuorum]:
    for work in report.work:
        for text in work.lost_quorums:
            if loss := LostQuorum.of(text):
                yield loss

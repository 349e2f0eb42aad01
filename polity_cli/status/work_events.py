"""What has happened to the work of a tie beside the changes of its role: kills, pins and unblocks.

A role often moves before its work has stopped, so these come from the log of the work lock. A node that was
cut off could not write to that log, and has its latest kill in its report.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.client.reports import read_reports
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import PolityError
from polity_cli.run import pins, reasons
from polity_cli.status.role_log import RoleLog
from polity_cli.system.clock import Deadline

_SHOWN = (reasons.WORK_KILLED, reasons.UNBLOCKED, pins.PIN, pins.UNPIN)


class WorkEvent(NamedTuple):
    """`at` is a Unix time. `node` is empty if the voters lack the entry that names it."""

    at: int
    node: str
    text: str


def work_events(
    session: Session, seat: str, role_log: RoleLog, limit: int, deadline: Deadline
) -> list[WorkEvent]:
    """Return the events since the start of `role_log`, oldest first, as far as voters and nodes answer."""
    if not role_log.may_be_of_a_tie:
        return []
    events: list[WorkEvent] = []
    with suppress(PolityError):
        lock = session.tenure_of(lock_of(seat), deadline=deadline)
        if not lock.is_unused:
            log = session.tenures(lock_of(seat), current=lock, limit=2 * limit, deadline=deadline)
            events += events_in(log)
            events += list(_reported_kills(session, seat, events, deadline))
    events = [event for event in events if event.at >= role_log.entries[-1].at]
    return sorted(events, key=lambda event: event.at)


def events_in(log: Sequence[HistoryEntry]) -> Iterator[WorkEvent]:
    """Yield the events in the log of a work lock, oldest first."""
    holders = {entry.term: entry.holder for entry in log}
    for entry in reversed(log):
        if entry.reason.startswith(_SHOWN):
            yield WorkEvent(entry.at, entry.holder or holders.get(entry.term - 1) or "", entry.reason)


def _reported_kills(
    session: Session, seat: str, logged: Sequence[WorkEvent], deadline: Deadline
) -> Iterator[WorkEvent]:
    reports = read_reports(session, roles=[seat, split_seat(seat)[0]], fresh_s=None, deadline=deadline)
    for node, report in reports.items():
        kills = [event.at for event in logged if (event.node, event.text) == (node, reasons.WORK_KILLED)]
        for work in report.work:
            if work.killed_at and work.killed_at > max(kills, default=0) + 1:  # clocks tick apart
                yield WorkEvent(work.killed_at, node, reasons.WORK_KILLED)

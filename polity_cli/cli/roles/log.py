"""Implements `polity log`, which shows the history of a role."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import Command, Options, cached_option, with_options
from polity_cli.cli.common.results import FROM_LEDGER
from polity_cli.cli.common.terminal import printable
from polity_cli.cli.roles.blocked import note_on_block
from polity_cli.core.client.explain import never_held
from polity_cli.core.client.local import known_history
from polity_cli.core.consensus.endings import CHANGED, LEFT_HELD, NOT_STARTED, REMOVED
from polity_cli.core.consensus.history import HistoryEntry, missing
from polity_cli.core.consensus.tenure import check_role
from polity_cli.core.operations.user_reasons import split_requester
from polity_cli.monitoring.status.role_log import LoggedMove, RoleLog, move_of, read_log
from polity_cli.monitoring.status.work_events import WorkEvent, work_events
from polity_cli.roles.run.reasons import CLOSED, FORMER_RUN_STARTS, RUN_STARTS, WHY_LEFT_HELD
from polity_cli.roles.run.slots.attempts import split_attempt
from polity_cli.roles.run.slots.slot_user import SlotUser, split_note
from polity_cli.system.clock import utc
from polity_cli.system.local_time import local_time

_STARTED_HERE = "the node already held the role, and began a new term to start running it"
_DISPLAYED_REASONS = {
    RUN_STARTS: _STARTED_HERE,
    FORMER_RUN_STARTS: _STARTED_HERE,
    CLOSED: "the Python program stopped using the role, and released it",
    LEFT_HELD: f"released late: {WHY_LEFT_HELD}",
    NOT_STARTED: "released before anything was started",
    CHANGED: "stopped for a configuration change by `polity service add`",
    REMOVED: "stopped and removed by `polity service remove`",
}
"""What the table shows for stored reasons, whose text cannot change. JSON has the stored text."""


@click.command(
    cls=Command,
    short_help="Show who held a role when, and why it moved.",
    exits=(2, 4, 5, 7, 8, 130),
    meanings={4: "no node has ever held ROLE"},
    example="polity log primary -n 50",
)
@click.argument("role")
@click.option(
    "-n",
    "limit",
    type=click.IntRange(1, 500),
    default=20,
    show_default=True,
    metavar="COUNT",
    help="How many terms to list.",
)
@cached_option
@with_options
def log(role: str, limit: int, cached: bool, options: Options) -> int:
    """Show the history of ROLE, newest last. Each line shows a term, its start time, its holder and the
    reason. For a recall or a transfer, it also shows the node on which that was requested, and
    shortens a long reason to make room.

    Lines without a term are events of a service: it was killed, restarted after a configuration change,
    pinned, unpinned, blocked, unblocked, or stopped because its node lost the quorum.

    The history is read from a quorum of the voters. Times come from the voters' clocks, and are shown in the
    local time zone. Each voter keeps the last 400 terms of each role, and the first failure of a service that
    is still unhealthy.
    """
    check_role(role)
    with open_invocation("log", options) as invocation:
        if cached:
            return invocation.report(_from_ledger(invocation, role, limit))
        return invocation.report(_from_quorum(invocation, role, limit))


class _LogWithEvents(NamedTuple):
    """A role's log with its service's events. `note` is printed to stderr."""

    log: RoleLog
    events: Sequence[WorkEvent] = ()
    note: str = ""
    is_cached: bool = False


def _from_ledger(invocation: Invocation, role: str, limit: int) -> Answer:
    node, ledger = invocation.open_ledger()
    role_log = RoleLog(known_history(ledger, role, limit=limit))
    note = f"from the ledger of {node}, which may be missing some terms"
    return _answer(invocation, role, limit, _LogWithEvents(role_log, note=note, is_cached=True))


def _from_quorum(invocation: Invocation, role: str, limit: int) -> Answer:
    session = invocation.connect()
    role_log = invocation.with_retries(lambda: read_log(session, role, limit, invocation.deadline))
    note = ""
    if role_log.entries and role_log.newest_term == role_log.term:
        note = note_on_block(session, role, role_log.entries[0].holder, invocation.deadline)
    events = work_events(session, role, role_log, limit, invocation.deadline)
    return _answer(invocation, role, limit, _LogWithEvents(role_log, events, note))


def _answer(invocation: Invocation, role: str, limit: int, log: _LogWithEvents) -> Answer:
    role_log = log.log
    data = {
        "role": role,
        "outcome": "vacant" if role_log.is_empty else "told",
        "tenures": [_row(entry, earlier) for entry, earlier in _oldest_first(role_log.entries)],
        "events": [{"seen": utc(event.at), "node": event.node, "text": event.text} for event in log.events],
        "missing": missing(role_log.entries)[::-1],
        "lacks_early_terms": role_log.lacks_early_terms(limit),
        "source": "ledger" if log.is_cached else "quorum",
        "seconds": invocation.seconds(),
    }
    if role_log.is_empty:
        return Answer(data, error=never_held(role, FROM_LEDGER if log.is_cached else ""))
    lines = []
    if role_log.lacks_early_terms(limit):
        who = "this node's ledger" if log.is_cached else "the reachable voters"
        lines.append(f"...  earlier terms are not available from {who}")
    if role_log.entries:
        lines += _lines(role_log.entries, log.events)
    if role_log.term > role_log.newest_term:
        lines.append(f"...  the role is in term {role_log.term} now")
    return Answer(data, "\n".join(lines), note=log.note)


def _oldest_first(entries: Sequence[HistoryEntry]) -> Iterator[tuple[HistoryEntry, HistoryEntry | None]]:
    """Yield each entry with the entry before it. `entries` are newest first."""
    earlier = None
    for entry in reversed(entries):
        yield entry, earlier
        earlier = entry


def _row(entry: HistoryEntry, earlier: HistoryEntry | None) -> dict[str, object]:
    reason, requester = split_requester(entry.reason)
    return {
        "term": entry.term,
        "holder": entry.holder,
        "seen": utc(entry.at),
        "reason": reason,
        "requested_by": requester,
        "slot": entry.slot or None,
        "transferred": entry.is_transfer,
        "taken_over": move_of(entry, earlier) is LoggedMove.TAKE_OVER,
    }


def _lines(entries: Sequence[HistoryEntry], events: Sequence[WorkEvent] = ()) -> list[str]:
    """Return the table of tenures and events, oldest first. `entries` are newest first."""
    digits = len(str(entries[0].term))
    width = max(len(_holder_of(entry)) for entry in entries)

    def line(term: str, at: int, node: str, text: str) -> str:
        return f"{term:>{digits}}  {local_time(at)}  {printable(node):<{width}}  {printable(text)}".rstrip()

    lines = []
    pending = [event._replace(text=_reason_text(event.text)) for event in events]
    for entry, earlier in _oldest_first(entries):
        while earlier is not None and pending and pending[0].at < entry.at:
            lines.append(line("", *pending.pop(0)))
        if earlier is not None and missing([entry, earlier]):
            lines.append(f"{'...':>{digits}}  these terms are not available from the reachable voters")
        lines.append(line(str(entry.term), entry.at, _holder_of(entry), _details(entry, earlier)))
    return lines + [line("", *event) for event in pending]


def _reason_text(reason: str) -> str:
    """Return the text to show for a stored reason. A note about a kill may follow the cause."""
    cause, separator, note = reason.partition("; ")
    return _DISPLAYED_REASONS.get(cause, cause) + separator + note


def _holder_of(entry: HistoryEntry) -> str:
    return printable(entry.holder) if entry.holder else "vacant"


def _details(entry: HistoryEntry, earlier: HistoryEntry | None) -> str:
    """Return the reason of a tenure, its slot, and how the role has moved."""
    reason, job = split_note(entry.reason)
    details = []
    if reason:
        details.append(_reason_text(reason))
    if entry.slot:
        details.append(_slot_text(entry.slot, job))
    if requester := split_requester(entry.reason)[1]:
        details.append(f"{'transferred' if entry.holder else 'recalled'} by {requester}")
    elif move := move_of(entry, earlier):
        details.append(move.value)
    return "; ".join(details)


def _slot_text(recorded: str, job: SlotUser | None) -> str:
    """Describe a slot, including the job's cron schedule unless only a digest of it was recorded."""
    slot, attempt = split_attempt(recorded)
    text = f"for the slot {slot}"
    if attempt > 1:
        text = f"attempt {attempt} {text}"
    if job and job.line and not job.line.startswith("#"):
        text += f" of '{job.line}'"
    return text

"""`polity log ROLE`."""

import re
from collections.abc import Sequence

import click

from polity_cli.cli.answer import Answer
from polity_cli.cli.blocked import note_on_block
from polity_cli.cli.invocation import open_invocation
from polity_cli.cli.options import Command, Options, cached_option, with_options
from polity_cli.cli.results import FROM_LEDGER, local_time
from polity_cli.cli.terminal import printable
from polity_cli.client.explain import never_held
from polity_cli.client.local import known_history
from polity_cli.client.session import Session
from polity_cli.consensus.history import HOLDER_GONE, HistoryEntry, lacks_start, missing
from polity_cli.consensus.tenure import LEASED, check_role
from polity_cli.run.reasons import CLOSED, LEFT_HELD, NOT_STARTED, RUN_STARTS, lease_over
from polity_cli.run.slots.attempts import split_attempt
from polity_cli.run.slots.slot_user import split_note
from polity_cli.status.work_events import WorkEvent, work_events
from polity_cli.system.clock import Deadline, utc

_TAKE_OVER = "by a take-over"
_TAKE_OVER_REASON = re.compile(f"{lease_over('.+')}|{HOLDER_GONE} for .+ s")
_FORMER_RUN_STARTS = "polity run begins a term of its own"
"""What earlier versions write for RUN_STARTS."""
_STARTED_HERE = "the node already held the role, and takes a new term for its work"
_PLAIN = {
    RUN_STARTS: _STARTED_HERE,
    _FORMER_RUN_STARTS: _STARTED_HERE,
    CLOSED: "the Python program stopped its work, and gave the role back",
    LEFT_HELD: "given back after the holder's polity process was killed, or its machine went down",
    NOT_STARTED: "given back before the work had started",
}
"""What the table shows for stored reasons, whose text cannot change. JSON has the stored text."""


@click.command(
    cls=Command,
    short_help="Show who held a role when, and why it moved.",
    exits=(2, 4, 5, 7, 8, 130),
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
    """Show the history of ROLE, newest last. Each line has a term, its start, its holder and what happened.

    Lines without a term show when the work of a service was killed, pinned, unpinned or unblocked.

    The list comes from a quorum of the voters. Times are taken from the voters' clocks and shown in the local
    time zone. Each voter keeps the last 400 terms of each role, and the first failure of a service that is
    still unhealthy. Exits with 4 if no node ever held ROLE.
    """
    check_role(role)
    with open_invocation("log", options) as invocation:
        note, term = "", 0
        events: list[WorkEvent] = []
        if cached:
            node, ledger = invocation.open_ledger()
            entries = known_history(ledger, role, limit=limit)
            note = f"from the ledger of {node}, which may lack some terms"
        else:
            session = invocation.connect()
            term, entries = invocation.with_retries(lambda: _ask(session, role, limit, invocation.deadline))
            if entries and entries[0].term == term:
                note = note_on_block(session, role, entries[0].holder, invocation.deadline)
            if any(entry.claim.startswith(LEASED) and not entry.slot for entry in entries):
                events = work_events(session, role, limit, invocation.deadline)
                events = [event for event in events if event.at >= entries[-1].at]
        lacks_early = lacks_start(entries, limit) or (term > 0 and not entries)
        data = {
            "role": role,
            "outcome": "told" if entries or term else "vacant",
            "tenures": [_row(entries, index) for index in reversed(range(len(entries)))],
            "events": [{"seen": utc(at), "node": node, "text": text} for at, node, text in events],
            "missing": missing(entries)[::-1],
            "lacks_early_terms": lacks_early,
            "source": "ledger" if cached else "quorum",
            "seconds": invocation.seconds(),
        }
        if not entries and not term:
            return invocation.report(Answer(data, error=never_held(role, FROM_LEDGER if cached else "")))
        lines = _lines(entries, events) if entries else []
        if lacks_early:
            who = "this ledger lacks" if cached else "no answering voter knows"
            lines.insert(0, f"...  earlier terms that {who}")
        if term > (entries[0].term if entries else 0):
            lines.append(f"...  the role is in term {term} now")
        return invocation.report(Answer(data, "\n".join(lines), note=note))


def _ask(session: Session, role: str, limit: int, deadline: Deadline) -> tuple[int, list[HistoryEntry]]:
    """Return the current term, or 0 if it is unknown or the role is unused, and the log."""
    name, outcome = session.who_is_meant(role, deadline=deadline)
    current = outcome.tenure
    entries = session.tenures(name, current=current, limit=limit, fills_gaps=True, deadline=deadline)
    return 0 if current is None or current.is_unused else current.term, entries


def _row(entries: Sequence[HistoryEntry], index: int) -> dict[str, object]:
    entry = entries[index]
    return {
        "term": entry.term,
        "holder": entry.holder,
        "seen": utc(entry.at),
        "reason": entry.reason,
        "slot": entry.slot or None,
        "transferred": entry.is_transfer,
        "taken_over": _how(entries, index) == _TAKE_OVER,
    }


def _how(entries: Sequence[HistoryEntry], index: int) -> str:
    """How a role got its holder without a vacancy. For the voters, each of these ways is a transfer."""
    entry, reason = entries[index], split_note(entries[index].reason)[0]
    before = next((it.holder for it in entries[index + 1 : index + 2] if it.term == entry.term - 2), None)
    is_by_run = entry.claim.startswith(LEASED)
    if not entry.is_transfer or before == entry.holder or reason in (RUN_STARTS, _FORMER_RUN_STARTS):
        return ""
    if _TAKE_OVER_REASON.fullmatch(reason) or (is_by_run and before):
        return _TAKE_OVER
    return "" if is_by_run else "by a transfer"


def _details(entry: HistoryEntry) -> list[str]:
    """The reason and the slot. Of a job's note, only the cron line means something to a reader."""
    reason, job = split_note(entry.reason)
    details = [_PLAIN.get(reason, reason)] if reason else []
    if entry.slot:
        slot, attempt = split_attempt(entry.slot)
        details.append(f"attempt {attempt} for the slot {slot}" if attempt > 1 else f"for the slot {slot}")
        if job and job.line and not job.line.startswith("#"):
            details[-1] += f" of '{job.line}'"
    return [printable(detail) for detail in details]


def _lines(entries: Sequence[HistoryEntry], events: Sequence[WorkEvent] = ()) -> list[str]:
    """Return the table of tenures, oldest first. `entries` are newest first."""
    names = [printable(entry.holder) if entry.holder else "vacant" for entry in entries]
    width, digits = max(map(len, names)), len(str(entries[0].term))
    lines = []
    pending = list(events)
    for index, (entry, name) in reversed(list(enumerate(zip(entries, names, strict=True)))):
        if missing(entries[index : index + 2]):
            lines.append(f"{'...':>{digits}}  terms that no answering voter knows")
        details = _details(entry)
        details += [how] if (how := _how(entries, index)) else []
        lines.append(
            f"{entry.term:>{digits}}  {local_time(entry.at)}  {name:<{width}}  {'; '.join(details)}".rstrip()
        )
        while pending and (index == 0 or pending[0].at < entries[index - 1].at):
            at, node, text = pending.pop(0)
            lines.append(f"{'':>{digits}}  {local_time(at)}  {printable(node):<{width}}  {printable(text)}")
    return lines

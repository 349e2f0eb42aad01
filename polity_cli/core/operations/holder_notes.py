"""Describes since when and why a node holds a role.

The reason is usually in this node's ledger, so it costs no message. The time there is only when this voter
heard of the term, which is too late if it was down, frozen or partitioned. A start time therefore comes from
a quorum, as in `polity log`, or is left out.
"""

import re
from collections.abc import Iterable
from contextlib import nullcontext, suppress

from polity_cli.core.client.local import stored_name, tenure_in
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.operations.direct_reads import avoiding_serf, is_patient
from polity_cli.core.operations.user_reasons import RESERVED_PREFIXES, user_reason, without_note
from polity_cli.core.voter.ledger import Ledger
from polity_cli.errors import LedgerError, PolityError, RoleTaken
from polity_cli.system.clock import Deadline
from polity_cli.system.local_time import local_time

_MAX_ENTRIES = 10
"""How many log entries to search. A voter accepts few competing proposals for one term."""
_QUORUM_LIMIT_S = 1.0
"""Agents answer within milliseconds, and the note is not worth a long delay."""
_FAILOVER_PREFIX = re.compile(r"^(?:the lease of .+? was over|the holder was gone for \S+ s): ")
"""What a failover stores before the new holder's comment."""


def note_in_ledger(ledger: Ledger, role: str, tenure: Tenure) -> str:
    """Return a sentence on the holder's reason, or "" if none is logged. Raises LedgerError."""
    return _note_from(_entry_in_ledger(ledger, role, tenure), role, with_time=False)


def holder_note(session: Session, role: str, tenure: Tenure | None = None) -> str:
    """Return a sentence on the tenure, or "". Without `tenure`, describe this node's own, if it has one.

    It has the start time if the session `reads_start_times` and has an agent. Serf carries too few queries.
    """
    entry, has_time = _find_entry(session, role, tenure)
    return _note_from(entry, role, with_time=has_time)


def add_holder_note[E: PolityError](error: E, session: Session, role: str, tenure: Tenure | None = None) -> E:
    """Add the `holder_note` and the `reason` to a refusal, and return that.

    A user's text must stay out of the hint. With several seats, the reason is that of the error's `holder`.
    """
    entry, has_time = _find_entry(session, role, tenure)
    if note := _note_from(entry, role, with_time=has_time):
        error.add_note(note)
    if entry and isinstance(error, RoleTaken) and getattr(error, "holder", entry.holder) == entry.holder:
        error.reason = error.reason or given_reason(entry.reason)
    return error


def given_reason(stored_reason: str) -> str:
    """Return the user's comment in the reason of a log entry, without anything that polity has added."""
    reason = _FAILOVER_PREFIX.sub("", without_note(stored_reason))
    if f"{reason} ".startswith(RESERVED_PREFIXES):
        return ""
    return reason[1:-1] if reason and user_reason(reason[1:-1]) == reason else reason


def _find_entry(session: Session, role: str, tenure: Tenure | None) -> tuple[HistoryEntry | None, bool]:
    """Return the log entry for `holder_note`, and whether to show its time."""
    with suppress(LedgerError):
        held = tenure or session.ledger_reader.read(lambda ledger: tenure_in(ledger, role), VACANT)
        entry = None
        if not (held.is_vacant or held.is_paused) and (tenure or held.holder == session.node):
            if session.options.reads_start_times and (entry := _ask_for_start_time(session, role, held)):
                return entry, True
            entry = session.ledger_reader.read(lambda ledger: _entry_in_ledger(ledger, role, held), None)
        if entry is None and session.options.needs_reasons:
            entry = _ask_quorum(session, role, tenure)
        return entry, False
    return None, False


def _ask_for_start_time(session: Session, role: str, tenure: Tenure) -> HistoryEntry | None:
    """Read the entry from a quorum. Every loser does so, which Serf could not carry in a large cluster."""
    with suppress(PolityError), avoiding_serf(session) if is_patient(session) else nullcontext():
        return _ask_quorum(session, role, tenure)
    return None


def _ask_quorum(session: Session, role: str, tenure: Tenure | None) -> HistoryEntry | None:
    if not session.has_agent or (tenure and tenure.is_paused):
        return None
    deadline = Deadline(_QUORUM_LIMIT_S)
    with suppress(PolityError):
        name = session.name_of(role, deadline=deadline)
        held = tenure or session.query(name, deadline=deadline).tenure
        if held and (tenure or held.holder == session.node):
            return _entry_of(held, session.tenures(name, current=held, limit=1, deadline=deadline))
    return None


def _entry_in_ledger(ledger: Ledger, role: str, tenure: Tenure) -> HistoryEntry | None:
    return _entry_of(tenure, ledger.history(stored_name(ledger, role), tenure.term + 1, _MAX_ENTRIES))


def _entry_of(tenure: Tenure, entries: Iterable[HistoryEntry]) -> HistoryEntry | None:
    if tenure.is_vacant or tenure.is_paused:
        return None
    return next((each for each in entries if (each.term, each.claim) == (tenure.term, tenure.claim)), None)


def _note_from(entry: HistoryEntry | None, role: str, *, with_time: bool) -> str:
    if entry is None:
        return ""
    reason = without_note(entry.reason)
    if not with_time:
        return f"{entry.holder} acquired {role} with the reason: {reason}" if reason else ""
    note = f"{entry.holder} has held {role} since {local_time(entry.at)}"
    return f"{note}; reason: {reason}" if reason else note

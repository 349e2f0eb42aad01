"""Describes since when and why a node holds a role.

The reason is in this node's ledger, so it costs no message. The time there is only when this voter heard of
the term, which is too late if it was down, frozen or partitioned. A start time therefore comes from a quorum,
as in `polity log`, or is left out.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import TypeVar

from polity_cli.client.local import stored_name, tenure_in
from polity_cli.client.session import Session
from polity_cli.client.user_reasons import JOB_NOTE
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.tenure import VACANT, Tenure
from polity_cli.errors import LedgerError, PolityError
from polity_cli.system.clock import Deadline
from polity_cli.system.local_time import local_time
from polity_cli.voter.ledger import Ledger

E = TypeVar("E", bound=PolityError)

_MAX_ENTRIES = 10
"""How many log entries to search. A voter accepts few competing proposals for one term."""
_QUORUM_LIMIT_S = 1.0
"""Agents answer within milliseconds, and the note is not worth a long delay."""


def note_in_ledger(ledger: Ledger, role: str, tenure: Tenure) -> str:
    """Return a sentence on the holder's reason, or "" if none is logged. Raises LedgerError."""
    entries = ledger.history(stored_name(ledger, role), tenure.term + 1, _MAX_ENTRIES)
    return _note_from(entries, role, tenure, with_time=False)


def holder_note(session: Session, role: str, tenure: Tenure | None = None) -> str:
    """Return a sentence on the tenure, or "". Without `tenure`, describe this node's own, if it has one.

    It has the start time if the session `reads_start_times` and has an agent. Serf carries too few queries.
    """
    with suppress(LedgerError):
        held = tenure or session.ledger_reader.read(lambda ledger: tenure_in(ledger, role), VACANT)
        if held.is_vacant or held.is_paused or (tenure is None and held.holder != session.node):
            return ""
        if session.reads_start_times and session.has_agent and (note := _ask_quorum(session, role, held)):
            return note
        return session.ledger_reader.read(lambda ledger: note_in_ledger(ledger, role, held), "")
    return ""


def add_holder_note(error: E, session: Session, role: str, tenure: Tenure | None = None) -> E:
    """Add the `holder_note` to a refusal, and return that. A user's text must stay out of the hint."""
    if note := holder_note(session, role, tenure):
        error.add_note(note)
    return error


def _ask_quorum(session: Session, role: str, tenure: Tenure) -> str:
    deadline = Deadline(_QUORUM_LIMIT_S)
    with suppress(PolityError):
        name = session.name_of(role, deadline=deadline)
        entries = session.tenures(name, current=tenure, limit=1, deadline=deadline)
        return _note_from(entries, role, tenure, with_time=True)
    return ""


def _note_from(entries: Iterable[HistoryEntry], role: str, tenure: Tenure, *, with_time: bool) -> str:
    entry = next(
        (entry for entry in entries if (entry.term, entry.claim) == (tenure.term, tenure.claim)), None
    )
    if entry is None or tenure.is_vacant or tenure.is_paused:
        return ""
    reason = JOB_NOTE.sub("", entry.reason)
    if not with_time:
        return f"{tenure.holder} acquired {role} with the reason: {reason}" if reason else ""
    note = f"{tenure.holder} has held {role} since {local_time(entry.at)}"
    return f"{note}; reason: {reason}" if reason else note

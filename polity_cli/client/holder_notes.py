"""Describes since when and why a node holds a role.

Only this node's ledger is read, so that a lost election costs no further messages.
"""

from contextlib import suppress
from typing import TypeVar

from polity_cli.client.local import stored_name, tenure_in
from polity_cli.client.session import Session
from polity_cli.client.user_reasons import JOB_NOTE
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import LedgerError, PolityError
from polity_cli.system.local_time import local_time
from polity_cli.voter.ledger import Ledger

E = TypeVar("E", bound=PolityError)

_MAX_PROPOSALS = 10
"""How many log entries to search. A voter accepts few competing proposals for one term."""


def note_in_ledger(ledger: Ledger, role: str, tenure: Tenure) -> str:
    """Return a sentence on the tenure, or "" if it has no holder or is not logged. Raises LedgerError."""
    if tenure.is_vacant or tenure.is_paused:
        return ""
    for entry in ledger.history(stored_name(ledger, role), tenure.term + 1, _MAX_PROPOSALS):
        if (entry.term, entry.claim) == (tenure.term, tenure.claim):
            note = f"{tenure.holder} has held {role} since {local_time(entry.at)}"
            reason = JOB_NOTE.sub("", entry.reason)
            return f"{note}; reason: {reason}" if reason else note
    return ""


def holder_note(session: Session, role: str, tenure: Tenure | None = None) -> str:
    """Like `note_in_ledger`, but never fail. Without `tenure`, describe this node's own, if it has one."""

    def read(ledger: Ledger) -> str:
        if tenure is not None:
            return note_in_ledger(ledger, role, tenure)
        latest = tenure_in(ledger, role)
        return note_in_ledger(ledger, role, latest) if latest.holder == session.node else ""

    with suppress(LedgerError):
        return session.ledger_reader.read(read, "")
    return ""


def add_holder_note(error: E, session: Session, role: str, tenure: Tenure | None = None) -> E:
    """Add the `holder_note` to a refusal, and return that. A user's text must stay out of the hint."""
    if note := holder_note(session, role, tenure):
        error.add_note(note)
    return error

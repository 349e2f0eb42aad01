"""Reads the local voter's state, which may be out of date, without contacting other nodes.

If this user cannot write to the ledger, the functions return empty results. All may raise LedgerError.
"""

from polity_cli.client.local import entered_record, known_roles, stored_name, tenure_in
from polity_cli.client.session import Session
from polity_cli.consensus.acceptor import VoterIdentity
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.messages import Leased, Register
from polity_cli.consensus.tenure import MAX_TERM, VACANT, Tenure


def identity(session: Session) -> VoterIdentity | None:
    return session.ledger.me() if session.ledger else None


def electorate(session: Session) -> Electorate | None:
    return entered_record(session.ledger) if session.ledger else None


def name_of(session: Session, role: str) -> str:
    """Return the voter's spelling of a role's name, which the functions below need."""
    return stored_name(session.ledger, role) if session.ledger else role


def view(session: Session, name: str) -> tuple[VoterIdentity, Register] | None:
    """Return the voter's identity and its register of a role, as of one instant."""
    return session.ledger.view(name) if session.ledger else None


def confirmed(session: Session, name: str) -> Tenure:
    """Return the latest tenure that the voter knows to be chosen."""
    return session.ledger.register(name).confirmed if session.ledger else VACANT


def latest(session: Session, name: str) -> Tenure:
    """Return the newest tenure that the voter has seen, whether it was chosen or only proposed."""
    if session.ledger is None:
        return VACANT
    register = session.ledger.register(name)
    return register.confirmed if register.confirmed.term > register.tenure.term else register.tenure


def tenures(session: Session) -> dict[str, Tenure]:
    """Return the latest tenure of every role."""
    ledger = session.ledger
    return {name: tenure_in(ledger, name) for name in known_roles(ledger)} if ledger else {}


def history(session: Session, name: str, limit: int, before: int = MAX_TERM) -> list[HistoryEntry]:
    """Return up to `limit` log entries of a role with terms below `before`, newest first."""
    return session.ledger.history(name, before, limit) if session.ledger else []


def running_lease(session: Session, name: str) -> Leased | None:
    """Return the latest lease of a role, or None if it has expired."""
    lease = session.ledger.lease(name) if session.ledger else None
    return lease if lease and lease.left_s else None

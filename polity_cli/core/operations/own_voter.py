"""Accesses the local voter's state, which may be out of date, without contacting other nodes.

Without a readable ledger, the functions return empty results (see `LedgerReader`). All may raise LedgerError.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress

from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.client.local import (
    current_roles,
    entered_record,
    known_roles,
    roles_ignoring_case,
    stored_name,
    tenure_in,
)
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.messages import Announce, Leased, Register
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import MAX_TERM, VACANT, Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.errors import LedgerError
lazy from polity_cli.core.voter import handler


def has_ledger(session: Session) -> bool:
    """Return whether this process can open the voter's ledger. Another user's usually cannot."""
    return session.ledger is not None


def is_unreadable(session: Session) -> bool:
    """Return whether the empty results so far may be due to a fault of the ledger."""
    return session.ledger_reader.fault is not None


def identity(session: Session) -> VoterIdentity | None:
    return session.ledger_reader.read(lambda ledger: ledger.me(), None)


def voter_list(session: Session) -> VoterList | None:
    return session.ledger_reader.read(entered_record, None)


def name_of(session: Session, role: str) -> str:
    """Return the voter's spelling of a role's name, which the functions below need."""
    return session.ledger_reader.read(lambda ledger: stored_name(ledger, role), role)


def view(session: Session, name: str) -> tuple[VoterIdentity, Register] | None:
    """Return the voter's identity and its register of a role, as of one instant."""
    return session.ledger_reader.read(lambda ledger: ledger.view(name), None)


def has_batch(session: Session, rounds: range, size: int) -> bool:
    """Return whether the voter has accepted `size` roles at one classic ballot, in one of these rounds."""
    return session.ledger_reader.read(lambda ledger: ledger.has_batch(rounds, size), False)


def confirmed(session: Session, name: str) -> Tenure:
    """Return the latest tenure that the voter knows to be chosen."""
    return session.ledger_reader.read(lambda ledger: ledger.register(name).confirmed, VACANT)


def store(session: Session, news: Announce) -> None:
    """Give the voter an announcement that it has missed."""
    if session.ledger is not None:
        handler.respond(session.ledger, news, b"")


def latest(session: Session, name: str) -> Tenure:
    """Return the newest tenure that the voter has seen, whether it was chosen or only proposed."""
    register = session.ledger_reader.read(lambda ledger: ledger.register(name), Register())
    return register.confirmed if register.confirmed.term > register.tenure.term else register.tenure


def tenures(session: Session) -> dict[str, Tenure]:
    """Return the latest tenure of every role."""
    return session.ledger_reader.read(
        lambda ledger: {name: tenure_in(ledger, name) for name in known_roles(ledger)}, {}
    )


def current_tenures(session: Session, also: Collection[str] = ()) -> dict[str, Tenure]:
    """Like `tenures`, but of the locks and elected roles that have long been vacant, only those in `also`."""
    return session.ledger_reader.read(
        lambda ledger: {name: tenure_in(ledger, name) for name in sorted({*current_roles(ledger), *also})}, {}
    )


def history(session: Session, name: str, limit: int, before: int = MAX_TERM) -> list[HistoryEntry]:
    """Return up to `limit` log entries of a role with terms below `before`, newest first."""
    return session.ledger_reader.read(lambda ledger: ledger.history(name, before, limit), [])


def running_lease(session: Session, name: str) -> Leased | None:
    """Return the latest lease of a role, or None if it has expired."""
    lease = session.ledger_reader.read(lambda ledger: ledger.lease(name), None)
    return lease if lease and lease.left_s else None


def note_on_case(session: Session, role: str, won: Tenure) -> str:
    """Return a note if this tenure created a role whose name differs from another role's only in case.

    Such a name is valid, so an election does not fail for it.
    """
    if not won.vacancy_before().is_initial:
        return ""
    name = composed(role)
    with suppress(LedgerError):  # the note is optional, and the election is already won
        known = session.ledger_reader.read(lambda ledger: roles_ignoring_case(ledger, name), list[str]())
        for other in map(composed, known):
            if other != name:
                return f"{role} is a new role, separate from {other}, because role names are case-sensitive"
    return ""


@contextmanager
def ignoring_ledger(session: Session) -> Iterator[None]:
    """Within this context, ask the other voters in place of this node's ledger, which is out of date."""
    reader = session.ledger_reader
    session.ledger_reader = LedgerReader(None, reader.fault)
    try:
        yield
    finally:
        session.ledger_reader = reader

"""Stores each role's register (table `register`) and history (table `seen`) in the ledger.

A *register* is the role's Paxos state: the promised and accepted ballots, and the accepted and confirmed
tenures.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import batched
from typing import Any, NamedTuple

from polity_cli.core.consensus import horizon, log_copy
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.ballot import FAST, Ballot
from polity_cli.core.consensus.endings import UNHEALTHY
from polity_cli.core.consensus.history import HistoryEntry, entry_of, unhealthy_streak
from polity_cli.core.consensus.messages import Register, RoleBallots
from polity_cli.core.consensus.tenure import FORGOTTEN, MAX_TERM, VOTER_LIST, Tenure
from polity_cli.core.voter import indexes
from polity_cli.core.voter.database import LedgerDb
from polity_cli.system.clock import time

_TYPES = (
    str,  # role
    *(int, bytes, int),  # promised ballot
    *(int, bytes, int),  # accepted ballot
    *(int, str, bytes, bytes),  # accepted tenure
    *(int, bytes, int),  # confirmed ballot
    *(int, str, bytes, bytes),  # confirmed tenure
    *(str, str, str, str),  # `slot` and `after_slot` of both tenures
    *(int, int),  # `released` of both tenures
)
_ROLES_PER_STATEMENT = 64
"""SQLite limits the number of variables in a statement."""
_SELECT_VOTES = f"SELECT * FROM register WHERE accepted_kind = {FAST}"
_SELECT = "SELECT * FROM register WHERE role > ? ORDER BY role LIMIT ?"
_SELECT_BALLOTS = """
SELECT role, promised_round, promised_by, promised_kind, accepted_round, accepted_by, accepted_kind,
    term, holder, claim
FROM register WHERE role > ? ORDER BY role LIMIT ?
"""
# One statement, because a role may pass from one of its parts to the other. The log has every accepted
# vacancy, and on a new voter only the log shows which of them are chosen.
_SELECT_BUSY = f"""
SELECT role FROM register WHERE {indexes.IS_IN_USE} AND role > ?
UNION
SELECT role FROM seen CROSS JOIN register USING (role, term)
WHERE {indexes.IS_UNCONFIRMED_VACANCY} AND role > ? AND confirmed_term != term
AND NOT EXISTS (SELECT 1 FROM seen AS log WHERE log.role = seen.role AND log.term = seen.term AND is_chosen)
AND EXISTS (SELECT 1 FROM seen AS log WHERE log.role = seen.role AND log.holder IS NOT NULL)
ORDER BY role LIMIT ?
"""
_SELECT_RECENT = [
    f"SELECT role FROM register WHERE {condition} ORDER BY accepted_round DESC, role DESC LIMIT ?"
    for condition in (indexes.IS_LEADERLESS, indexes.IS_VACANT_LOCK)
]
_HAS_BATCH = f"""
SELECT 1 FROM register WHERE accepted_round >= ? AND accepted_round < ? AND accepted_kind != {FAST}
GROUP BY accepted_round, accepted_by HAVING count(*) >= ? LIMIT 1
"""
_ACCEPTED = "(accepted_round, accepted_by, accepted_kind)"
_PROMISED = "(promised_round, promised_by, promised_kind)"
_HAS_BETWEEN = f"""
SELECT 1 FROM register WHERE role != '' AND {_ACCEPTED} < (?, ?, ?) AND {_PROMISED} >= (?, ?, ?) LIMIT 1
"""
_FORGET_HISTORY = f"""
DELETE FROM seen WHERE role IN (
    SELECT role FROM register WHERE role != '' AND {_PROMISED} < (?, ?, ?)
    AND holder IS NULL AND substr(claim, 1, {len(FORGOTTEN)}) = x'{FORGOTTEN.hex()}'
)
"""
_FORGET = f"DELETE FROM register WHERE role != '' AND {_PROMISED} < (?, ?, ?)"
_INSERT = f"INSERT OR REPLACE INTO register VALUES ({', '.join('?' * len(_TYPES))})"

_KEPT_TERMS = 400
"""The history of a role reaches back this many terms. About half of them are vacancies."""
_TRIM_HISTORY = "DELETE FROM seen WHERE role = ? AND term < ?"
# The tenure after a slot is kept too, because it shows how the slot ended.
_TRIM_ALL_BUT_SLOTS = f"""
WITH slots AS (
    SELECT term FROM seen WHERE role = ? AND slot != '' ORDER BY term DESC LIMIT {log_copy.KEPT_SLOTS}
)
{_TRIM_HISTORY} AND term NOT IN (SELECT term + column1 FROM slots, (VALUES (0), (1), (2)))
"""
_TRIM_ALL_BUT_FIRST_FAILURE = f"{_TRIM_HISTORY} AND term NOT IN (? - 1, ?)"
_HAS_OLD_UNHEALTHY = f"SELECT 1 FROM seen WHERE role = ? AND term <= ? AND reason GLOB '{UNHEALTHY}*' LIMIT 1"
_SAVE_HISTORY = """
INSERT INTO seen VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)
ON CONFLICT (role, term, claim) DO UPDATE SET
    at = CASE WHEN excluded.is_chosen > is_chosen OR excluded.slot > slot THEN excluded.at ELSE at END,
    slot = max(slot, excluded.slot),
    is_chosen = max(is_chosen, excluded.is_chosen),
    reason = CASE WHEN reason = '' THEN excluded.reason ELSE reason END
"""
_REPLACE_HISTORY = "INSERT OR REPLACE INTO seen VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)"
_SELECT_HISTORY = """
SELECT term, holder, claim, after, slot, at, is_chosen, reason FROM seen
WHERE role = ? AND term < ? ORDER BY term DESC, claim LIMIT ?
"""
_HISTORY_TYPES = (int, str, bytes, bytes, str, int, int, str)


class Snapshot(NamedTuple):
    """Some registers, and the ballot promised in the membership register.

    A snapshot is current as long as the ledger's identity equals `me`, because each change of the ledger
    increases the serial in its identity.
    """

    me: VoterIdentity
    promised: Ballot
    registers: Mapping[str, Register]


def of_row(db: LedgerDb, row: tuple[Any, ...]) -> Register:
    """Return the register in a row. Raises LedgerError if the row is damaged."""
    db.expect(row, _TYPES)
    register = Register(
        Ballot(*row[1:4]),
        Ballot(*row[4:7]),
        Tenure(row[7], row[8], row[9], row[10], row[18], row[19], bool(row[22])),
        Ballot(*row[11:14]),
        Tenure(row[14], row[15], row[16], row[17], row[20], row[21], bool(row[23])),
    )
    if register.promised < register.accepted:
        raise db.damaged(f"the role {row[0]!r} has an accepted ballot above the promised one")
    return register


def of_roles(db: LedgerDb, roles: Collection[str], voter_list: Register) -> dict[str, Register]:
    """Return the registers of these roles with the horizons of the voter list's register applied."""
    known = {row[0]: of_row(db, row) for row in _rows_of(db, "*", roles)}
    horizons = voter_list.confirmed_ballot, horizon.accepted(voter_list)
    return {role: horizon.applied(known.get(role), *horizons) for role in roles}


def known_among(db: LedgerDb, roles: Collection[str]) -> set[str]:
    """Return those of the roles that have a register."""
    return {role for (role,) in _rows_of(db, "role", roles)}


def _rows_of(db: LedgerDb, columns: str, roles: Collection[str]) -> Iterator[tuple[Any, ...]]:
    for batch in batched(roles, _ROLES_PER_STATEMENT, strict=False):
        yield from db.execute(
            f"SELECT {columns} FROM register WHERE role IN ({', '.join('?' * len(batch))})", batch
        )


def with_fast_votes(db: LedgerDb) -> dict[str, Register]:
    """Return the registers that were accepted at a fast ballot."""
    return {row[0]: of_row(db, row) for row in db.execute(_SELECT_VOTES)}


def put(db: LedgerDb, registers: Mapping[str, Register]) -> None:
    """Save the registers of roles, within a transaction."""
    rows = [
        (
            role,
            *promised,
            *accepted,
            *tenure[:4],
            *confirmed_ballot,
            *confirmed[:4],
            *tenure[4:6],
            *confirmed[4:6],
            tenure.released,
            confirmed.released,
        )
        for role, (promised, accepted, tenure, confirmed_ballot, confirmed) in registers.items()
    ]
    db.execute_many(_INSERT, rows)


def save(
    db: LedgerDb, before: Mapping[str, Register], after: Mapping[str, Register], reason: str = ""
) -> None:
    """Save the registers that have changed, and their new history entries, within a transaction."""
    changed = {role: register for role, register in after.items() if register != before.get(role)}
    put(db, changed)
    now = int(time())
    entries = [
        (role, *entry)
        for role, register in changed.items()
        if role != VOTER_LIST
        for entry in new_entries(before.get(role, Register()), register, now, reason)
    ]
    db.execute_many(_SAVE_HISTORY, entries)
    for role, term in {role: term for role, term, *_ in entries if term > _KEPT_TERMS}.items():
        oldest = term - _KEPT_TERMS
        if changed[role].tenure.slot:
            db.execute(_TRIM_ALL_BUT_SLOTS, (role, role, oldest))
        elif db.execute(_HAS_OLD_UNHEALTHY, (role, oldest)) and (
            streak := unhealthy_streak(history(db, role, MAX_TERM, -1))
        ):  # the first failure of a service often shows the cause of all later ones
            db.execute(_TRIM_ALL_BUT_FIRST_FAILURE, (role, oldest, streak[-1].term, streak[-1].term))
        else:
            db.execute(_TRIM_HISTORY, (role, oldest))


def history(db: LedgerDb, role: str, before: int, limit: int) -> list[HistoryEntry]:
    """Return the history of a role below the term `before`, the newest first: at most `limit` entries."""
    rows = db.execute(_SELECT_HISTORY, (role, before, limit), _HISTORY_TYPES)
    return [HistoryEntry(*row)._replace(is_chosen=bool(row[6])) for row in rows]


def add_history(db: LedgerDb, role: str, copied: Sequence[HistoryEntry]) -> None:
    """Merge entries from other voters into the history of a role, within a transaction."""
    entries = log_copy.to_save(history(db, role, MAX_TERM, -1), copied)
    db.execute_many(_REPLACE_HISTORY, [(role, *entry) for entry in entries])


def has_open_promise(db: LedgerDb, ballot: Ballot) -> bool:
    """Return whether some role has accepted less than `ballot`, and promised `ballot` or more."""
    return bool(db.execute(_HAS_BETWEEN, (*ballot, *ballot)))


def busy(db: LedgerDb, after: str, limit: int) -> set[str]:
    """Return the first registers after `after` that are in use, or not idle (`consensus/active_roles.py`)."""
    return {role for (role,) in db.execute(_SELECT_BUSY, (after, after, limit), (str,))}


def recently_vacated(db: LedgerDb, limit: int) -> set[str]:
    """Return the vacant locks and elected roles that were last written: at most `limit` of each."""
    rows = (row for query in _SELECT_RECENT for row in db.execute(query, (limit,), (str,)))
    return {role for (role,) in rows} - {VOTER_LIST}


def has_batch(db: LedgerDb, rounds: range, size: int) -> bool:
    """Return whether `size` roles were last accepted at the same classic ballot, in one of these rounds."""
    return bool(db.execute(_HAS_BATCH, (rounds.start, rounds.stop, size)))


def forget_below(db: LedgerDb, ballot: Ballot) -> None:
    """Delete all registers below the horizon `ballot`, and the histories of the forgotten roles among them.

    Call this within a transaction. See `consensus/horizon.py`.
    """
    db.execute(_FORGET_HISTORY, tuple(ballot))
    db.execute(_FORGET, tuple(ballot))


def after(db: LedgerDb, role: str, limit: int) -> list[tuple[str, Register]]:
    """Return the registers of the roles after `role` in byte order: at most `limit`."""
    return [(row[0], of_row(db, row)) for row in db.execute(_SELECT, (role, limit))]


def ballots_after(db: LedgerDb, role: str, limit: int) -> list[RoleBallots]:
    """Return the ballots of the roles after `role` in byte order: at most `limit`."""
    result = []
    for row in db.execute(_SELECT_BALLOTS, (role, limit), (*_TYPES[:8], str, bytes)):
        forgotten = row[7] if row[8] is None and Tenure(row[7], row[8], row[9]).is_forgotten else 0
        result.append(RoleBallots(row[0], Ballot(*row[1:4]), Ballot(*row[4:7]), forgotten))
    return result


def new_entries(before: Register, after: Register, at: int, reason: str = "") -> list[HistoryEntry]:
    """Return the history entries that a change of a register adds. `reason` belongs to the new tenure.

    A vote in a fast round also reveals the vacancy before it, which the voter may have missed.
    """
    result = []
    if after.tenure != before.tenure:
        if after.accepted.is_fast:
            result.append(entry_of(after.tenure.vacancy_before(), at, is_chosen=False))
        result.append(entry_of(after.tenure, at, is_chosen=False, reason=reason))
    if after.confirmed != before.confirmed:
        result.append(entry_of(after.confirmed, at, is_chosen=True))
    return [entry for entry in result if entry.term]

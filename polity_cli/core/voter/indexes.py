"""Defines the ledger's indexes, which find the few rows that matter among those of all roles ever used.

The indexes are not part of the schema version. They use only SQLite's own functions, so SQLite maintains them
whichever release writes the ledger. Every query returns the same rows without them, only more slowly.

SQLite uses a partial index only for a query that repeats its condition. A changed condition needs a new name
for its index, because existing ledgers keep the old one.
"""

import sqlite3
from contextlib import suppress

from polity_cli.core.consensus import drain_marks, uses, work_locks
from polity_cli.core.consensus.names import PLAIN_CHARACTERS
from polity_cli.core.consensus.tenure import EXITED, FORGOTTEN, LEASED


def _starts_with(column: str, prefix: bytes) -> str:
    return f"substr({column}, 1, {len(prefix)}) IS x'{prefix.hex()}'"


_IS_FORGOTTEN = _starts_with("claim", FORGOTTEN)
IS_IN_USE = f"""(holder IS NOT NULL OR CASE WHEN role GLOB '{uses.PREFIX}*'
    THEN slot GLOB '*[13579]' AND role NOT GLOB '{uses.PREFIX}???????????? lock *'
    ELSE slot != '' AND NOT {_IS_FORGOTTEN} END)"""
"""Selects held roles, jobs that are not forgotten, and use records in force. Those of locks can pile up."""
_IS_VACANT = f"""holder IS NULL AND slot = '' AND term > 0 AND NOT {_IS_FORGOTTEN}
    AND role NOT GLOB '{drain_marks.PREFIX}*' AND role NOT GLOB '{work_locks.PREFIX}*'"""
_WAS_RUN = f"(released OR {_starts_with('after', LEASED)} OR {_starts_with('claim', EXITED)})"
IS_VACANT_LOCK = f"{_IS_VACANT} AND {_WAS_RUN}"
IS_LEADERLESS = f"{_IS_VACANT} AND NOT {_WAS_RUN}"
"""The same as `Tenure.is_leaderless`. A test compares the two for each `HolderKind`."""
IS_UNCONFIRMED_VACANCY = "seen.holder IS NULL AND seen.is_chosen = 0"
MAY_BE_IRREGULAR = f"role GLOB '*[^{PLAIN_CHARACTERS}]*'"

_INDEXES = {
    "in_use": f"register (role) WHERE {IS_IN_USE}",
    "vacant_lock": f"register (accepted_round) WHERE {IS_VACANT_LOCK}",
    "leaderless": f"register (accepted_round) WHERE {IS_LEADERLESS}",
    "irregular_name": f"register (role) WHERE {MAY_BE_IRREGULAR}",
    "unconfirmed_vacancy": f"seen (role, term) WHERE {IS_UNCONFIRMED_VACANCY}",
    "running_lease": "lease (lasts_s) WHERE lasts_s > 0",
}
_REPLACED_INDEXES = "held_or_scheduled", "vacant_by_time"


def add_missing(db: sqlite3.Connection, busy_timeout_s: float) -> None:
    """Create the indexes that a ledger lacks, unless it is locked, read-only, damaged or on a full disk.

    The next process that opens the ledger tries again.
    """
    existing = {name for (name,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'index'")}
    if existing >= _INDEXES.keys():
        return
    db.execute("PRAGMA busy_timeout=0")
    try:
        with suppress(sqlite3.Error):
            db.execute("BEGIN IMMEDIATE")
            for name in _REPLACED_INDEXES:
                db.execute(f"DROP INDEX IF EXISTS {name}")
            for name, definition in _INDEXES.items():
                db.execute(f"CREATE INDEX IF NOT EXISTS {name} ON {definition}")
            db.execute("COMMIT")
    finally:
        if db.in_transaction:
            db.execute("ROLLBACK")
        db.execute(f"PRAGMA busy_timeout={int(busy_timeout_s * 1000)}")

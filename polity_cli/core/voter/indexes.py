"""Defines the ledger's indexes, which find the few rows that matter among those of all roles ever used.

The indexes are not part of the schema version. They use only SQLite's own functions, so SQLite maintains them
whichever release writes the ledger. Every query returns the same rows without them, only more slowly.

SQLite uses a partial index only for a query that repeats its condition. A changed condition needs a new name
for its index, because existing ledgers keep the old one.
"""

import sqlite3
from contextlib import suppress

from polity_cli.core.consensus.names import PLAIN_CHARACTERS
from polity_cli.core.consensus.tenure import FORGOTTEN

IS_HELD_OR_SCHEDULED = (
    "(holder IS NOT NULL OR (slot != '' AND role NOT GLOB 'polity:use:???????????? lock *'))"
)
"""Selects registers with a holder or a slot. Use records have a slot too, and those of locks can pile up."""
_IS_FORGOTTEN = f"substr(claim, 1, {len(FORGOTTEN)}) = x'{FORGOTTEN.hex()}'"
IS_VACANT_LOCK = f"holder IS NULL AND slot = '' AND term > 0 AND NOT {_IS_FORGOTTEN}"
IS_UNCONFIRMED_VACANCY = "seen.holder IS NULL AND seen.is_chosen = 0"
MAY_BE_IRREGULAR = f"role GLOB '*[^{PLAIN_CHARACTERS}]*'"

_INDEXES = {
    "held_or_scheduled": f"register (role) WHERE {IS_HELD_OR_SCHEDULED}",
    "vacant_by_time": f"register (accepted_round) WHERE {IS_VACANT_LOCK}",
    "irregular_name": f"register (role) WHERE {MAY_BE_IRREGULAR}",
    "unconfirmed_vacancy": f"seen (role, term) WHERE {IS_UNCONFIRMED_VACANCY}",
    "running_lease": "lease (lasts_s) WHERE lasts_s > 0",
}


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
            for name, definition in _INDEXES.items():
                db.execute(f"CREATE INDEX IF NOT EXISTS {name} ON {definition}")
            db.execute("COMMIT")
    finally:
        if db.in_transaction:
            db.execute("ROLLBACK")
        db.execute(f"PRAGMA busy_timeout={int(busy_timeout_s * 1000)}")

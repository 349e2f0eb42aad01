"""Stores voter lists in the ledger. They arrive in pages, each of which is a row in the table `page`."""

from polity_cli.core.voter.database import LedgerDb
from polity_cli.core.wire import voter_list_codec


def load(db: LedgerDb, digest: bytes) -> bytes | None:
    """Return the encoded record with this digest, or None unless the ledger holds all its pages."""
    rows = db.execute("SELECT pages, data FROM page WHERE digest = ? ORDER BY page", (digest,), (int, bytes))
    if not rows or rows[0][0] != len(rows):
        return None
    return b"".join(data for _, data in rows)


def save(db: LedgerDb, digest: bytes, page: int, pages: int, data: bytes) -> bool:
    """Save a page within a transaction, and return whether the record is complete.

    If the complete record does not have this digest, all its pages are deleted.
    """
    stored = db.execute("SELECT pages, data FROM page WHERE digest = ? AND page = ?", (digest, page))
    if stored != [(pages, data)]:
        db.execute("DELETE FROM page WHERE digest = ? AND pages != ?", (digest, pages))
        db.execute("INSERT OR REPLACE INTO page VALUES (?, ?, ?, ?)", (digest, page, pages, data))
    record = load(db, digest)
    if record is None:
        return False
    if digest != voter_list_codec.digest(record):
        db.execute("DELETE FROM page WHERE digest = ?", (digest,))
        return False
    return True

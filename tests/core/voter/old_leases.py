"""Puts a lease into a ledger's file behind the back of its voter, and reads what the voter has made of it."""

import sqlite3
from contextlib import closing

from polity_cli.system.clock import boot_id, boottime_s


def store_lease_that_is_over(path):
    with closing(sqlite3.connect(path, timeout=30)) as db, db:
        at_ms = int(1000 * boottime_s()) - 60_000
        db.execute("INSERT INTO lease VALUES ('old', 'n1', 1, 51, ?, ?)", (at_ms, boot_id()))


def stored_seconds(path):
    """The seconds with which that lease would resume after a reboot."""
    with closing(sqlite3.connect(path, timeout=30)) as db:
        return db.execute("SELECT lasts_s FROM lease WHERE role = 'old'").fetchone()[0]

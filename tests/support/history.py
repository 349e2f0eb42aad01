"""Gives a ledger the history of many locks that were each used once."""

import sqlite3
from contextlib import closing

PREFIXES = "invoice-", "user-", "счёт-"
"""They sort before and after polity's own names, and one is not ASCII."""
_TABLES = "register", "seen", "lease", "ended"


def old_name(number):
    return f"{PREFIXES[number % len(PREFIXES)]}{number:06}"


def repeat_role(path, sample, numbers):
    """Copy the rows of the role `sample` for each number's `old_name`. Real use would take many minutes."""
    with closing(sqlite3.connect(path)) as db, db:
        db.execute("CREATE TEMP TABLE names (name TEXT)")
        db.executemany("INSERT INTO names VALUES (?)", ((old_name(number),) for number in numbers))
        for table in _TABLES:
            columns = ", ".join(
                column[1] for column in db.execute(f"PRAGMA table_info({table})").fetchall()[1:]
            )
            db.execute(
                f"INSERT INTO {table} SELECT name, {columns} FROM {table}, names WHERE role = ?", (sample,)
            )

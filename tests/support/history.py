"""Gives a ledger the history of many roles that were each used once."""

import sqlite3
from contextlib import closing

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.voter import handler
from tests.proofs.simulator.voter_lists import POLITY

HELD = VACANT.filled_by("n1", b"claim--1")
RECALLED = HELD.emptied(b"claim--2", released=True)
LONG_AGO, LATER = 1, 10**9
"""Rounds of ballots."""
PREFIXES = "invoice-", "user-", "счёт-"
"""They sort before and after polity's own names, and one is not ASCII."""
_TABLES = "register", "seen", "lease", "ended"


def decide(cluster, role, tenure, at=LONG_AGO, nodes=("n1", "n2", "n3")):
    """Tell the voters of a simulated cluster that a tenure was chosen in the round `at`."""
    for node in nodes:
        handler.handle(cluster.ledger(node), m.Announce(POLITY, 1, role, Ballot(at, b"attempt1"), tenure))


def old_name(number):
    return f"{PREFIXES[number % len(PREFIXES)]}{number:06}"


def repeat_role(path, sample, numbers, name_of=old_name):
    """Copy the rows of the register `sample` for each number's name. Real use would take many minutes."""
    with closing(sqlite3.connect(path)) as db, db:
        db.execute("CREATE TEMP TABLE names (name TEXT)")
        db.executemany("INSERT INTO names VALUES (?)", ((name_of(number),) for number in numbers))
        for table in _TABLES:
            columns = ", ".join(
                column[1] for column in db.execute(f"PRAGMA table_info({table})").fetchall()[1:]
            )
            db.execute(
                f"INSERT INTO {table} SELECT name, {columns} FROM {table}, names WHERE role = ?", (sample,)
            )

"""Shows that a lease lives in the agents' memory."""

import sqlite3
from contextlib import closing

from polity_cli.core.voter.bound import note_name
from polity_cli.devcluster import wait_for
from polity_cli.system.clock import boottime_s
from tests.real.cluster.commands import LIMIT_S, ledger_of


def lives_by_heartbeats(ledger, role):
    """Whether this ledger has a note of the role's lease, and has had no renewal for a whole lease."""
    sql = "SELECT role FROM lease WHERE role = ? OR (role = ? AND at_ms + 1000 * lasts_s > ?)"
    with closing(sqlite3.connect(ledger, timeout=LIMIT_S)) as db:
        return db.execute(sql, (note_name(role), role, 1000 * boottime_s())).fetchall() == [
            (note_name(role),)
        ]


def wait_for_heartbeats(nodes, *roles):
    """Afterwards, a voter that went by the rows of these roles would let a second command start."""
    wait_for(
        lambda: all(lives_by_heartbeats(ledger_of(node), role) for node in nodes for role in roles),
        2 * LIMIT_S,
        f"only beats to renew {roles[0]}",
    )

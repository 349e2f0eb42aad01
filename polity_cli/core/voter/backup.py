"""Copies a ledger, and replaces the voter in a ledger.

A ledger is never moved, because hooks and agents may have it open, and SQLite finds the log by the name of
the file. To replace the voter, a transaction first copies the ledger to another file. When the copy is
durable, the same transaction resets the ledger for a new voter. Processes that have the ledger open continue
as the new voter. A process that is killed in between leaves a copy and an unchanged ledger.
"""

import os
import sqlite3
from contextlib import closing

from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.voter.schema import as_ledger_error
from polity_cli.errors import LedgerError
from polity_cli.system import files
from polity_cli.system.clock import random_bytes


def copy_ledger(path: str, copy: str) -> None:
    """Copy the last committed state of a ledger to a new file, durably. Raises LedgerError.

    Hold the ledger's write lock to keep other processes from committing more meanwhile.
    """
    with as_ledger_error(copy):
        os.close(os.open(copy, os.O_WRONLY | os.O_CREAT | os.O_EXCL, os.stat(path).st_mode & 0o777))
        with closing(sqlite3.connect(path)) as source, closing(sqlite3.connect(copy)) as target:
            source.backup(target)
        files.sync(copy)


def replace_voter(ledger: Ledger, backup: str, *, cluster_id: bytes) -> None:
    """Copy the ledger to the new file `backup`, then reset the ledger for a new voter without a cluster.

    Raises LedgerError, and changes nothing, if the voter no longer belongs to `cluster_id` or the copy fails.
    """
    with ledger.transaction(VOTER_LIST) as transaction:
        if transaction.me.polity != cluster_id:
            raise LedgerError(
                f"the ledger {ledger.path} has joined a different cluster in the meantime",
                hint="check `polity voters` before you try again",
            )
        copy_ledger(ledger.path, backup)
        transaction.reset_to(VoterIdentity(random_bytes(ID_BYTES), NO_POLITY, 0, b""), b"", {})

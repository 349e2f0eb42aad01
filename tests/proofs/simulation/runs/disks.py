"""Disks that stall: a commit holds the write lock for long, and other connections see it only at its end."""

import threading

from polity_cli.core.voter.database import LedgerDb
from polity_cli.errors import LedgerError
from tests.proofs.simulation.runs.process import Process


class Disk:
    """The disk of one ledger. A commit takes `commit_s`, or ends when the disk recovers.

    All programs of the node use the connection `shared`, and would see each other's open transactions. So
    they wait before they take the lock.
    """

    def __init__(self, net, shared):
        self.commit_s = 0.0
        self._net = net
        self._shared = shared
        self._writer = None
        self._sleepers = []

    @property
    def is_idle(self):
        return not self.commit_s and self._writer is None

    def set_speed(self, commit_s):
        self.commit_s = commit_s
        self._wake_all()

    def before_write(self, db):
        if db is self._shared:
            self._flush()
        if not self._await(lambda: self._writer in (None, db), db._busy_timeout_s):
            raise LedgerError(f"the ledger {db.path} is locked")

    def commit(self, db, shipped):
        if db is self._shared or db.is_in_group or not db.has_changed or not self.commit_s:
            shipped(db)
            return
        self._writer, is_written = db, self._net.chance.random() < 0.5
        try:
            self._flush()
            is_written = True
        finally:
            if is_written:  # also by a process that is killed, perhaps
                shipped(db)
            self._writer = None
            self._wake_all()

    def _flush(self):
        if not self._await(lambda: not self.commit_s, self.commit_s) and not _may_sleep():
            raise LedgerError("the disk is stalled")

    def _await(self, is_done, limit_s):
        until_s = self._net.now_s + limit_s
        while not is_done() and self._net.now_s < until_s and _may_sleep():
            self._sleepers.append(process := threading.current_thread())
            try:
                process.sleep_until(until_s)
            finally:
                self._sleepers.remove(process)
        return is_done()

    def _wake_all(self):
        for process in self._sleepers:
            process.wake()


def _may_sleep():
    return isinstance(threading.current_thread(), Process)


def play_disks(patch, disk_of):
    """`disk_of` returns the disk of a ledger's path."""
    begin, commit, execute = LedgerDb.begin, LedgerDb.commit, LedgerDb.execute

    def slow_begin(db):
        if not db.is_in_transaction:
            disk_of(db.path).before_write(db)
        begin(db)

    def slow_execute(db, sql, *rest, **options):
        if not db.is_in_transaction and sql.lstrip().startswith(("INSERT", "UPDATE")):
            disk_of(db.path).before_write(db)
        return execute(db, sql, *rest, **options)

    patch.setattr(LedgerDb, "begin", slow_begin)
    patch.setattr(LedgerDb, "execute", slow_execute)
    patch.setattr(LedgerDb, "commit", lambda db: disk_of(db.path).commit(db, commit))

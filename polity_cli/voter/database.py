"""The database of a ledger, which returns only data that is durable.

What a voter promised and accepted must survive `kill -9` and a power cut. Hooks, an agent and commands use
the ledger at the same time.

- **Consistent**: a transaction takes the write lock *before* it reads (`BEGIN IMMEDIATE`), so no two
  processes act on the same old state. Outside of a transaction, each read is one statement, which sees one
  state.
- **Durable**: with `synchronous=FULL`, SQLite syncs the write-ahead log within each commit, before other
  processes can see the commit. It also syncs the folder when it creates the log. The file and its `-wal` are
  always the ledger together, so a process may end at any moment without closing it, even by `os._exit`.
- **Durable before it is read**: a process may be killed after it wrote a commit to the log and before it
  synced the log. The next process then reads this commit, although a power cut could still remove it. So a
  connection syncs the log once, by a commit of its own or explicitly, before it returns anything that it
  read.
- **Short log**: one process at a time moves the log into the file, under the write lock. SQLite's automatic
  checkpoints do not take that lock, and up to version 3.51.2 commits can be lost if two of them coincide with
  a writer (sqlite.org/wal.html, "The WAL-Reset Bug").
"""

import os
import sqlite3
from _thread import (
    LockType,
    allocate_lock,  # `threading` would cost the hook a millisecond
)
from collections.abc import Sequence
from typing import Any

from polity_cli.errors import LedgerError
from polity_cli.voter.schema import FAULTS, Damaged, ledger_error, roll_back, sync_folder

_MAX_LOG_BYTES = 64 * 4096
"""A longer log is moved into the file. Often the hook alone has the file open, and it reads the whole log."""

_CHECKPOINT_TIMEOUT_S = 0.1
"""How long a commit waits to shorten the log. A process that was stopped while it read can prevent that."""


_turns: dict[str, LockType] = {}
"""A lock for each ledger, for which the threads of this process queue. If they waited for SQLite's own lock,
they would sleep for some milliseconds between two attempts."""


class LedgerDb:
    """A connection to a ledger's file. All methods except `check` and `roll_back` may raise LedgerError."""

    def __init__(self, path: str, connection: sqlite3.Connection, busy_timeout_s: float) -> None:
        self.path = path
        self._connection = connection
        self.max_log_bytes = _MAX_LOG_BYTES
        self._busy_timeout_s = busy_timeout_s
        self._is_synced = False
        self._changes = 0
        self._turn = _turns.setdefault(path, allocate_lock())
        self._has_turn = False

    def close(self) -> None:
        """Close the file. The last process that closes it moves the log into it."""
        self._connection.close()
        self._end_turn()

    def execute(
        self, sql: str, values: tuple[object, ...] = (), types: tuple[type, ...] = ()
    ) -> list[tuple[Any, ...]]:
        """Execute one statement and return its rows. With `types`, check the type of each value.

        Outside of a transaction, everything that was read or written is durable when this returns.
        """
        try:
            rows = self._connection.execute(sql, values).fetchall()
        except FAULTS as error:
            raise ledger_error(error, self.path) from error
        if types:
            for row in rows:
                self.expect(row, types)
        self._sync()
        return rows

    def execute_many(self, sql: str, rows: Sequence[tuple[object, ...]]) -> None:
        """Execute one statement for each row of values, within a transaction."""
        if rows:
            try:
                self._connection.executemany(sql, rows)
            except FAULTS as error:
                raise ledger_error(error, self.path) from error

    def expect(self, row: tuple[object, ...], types: tuple[type, ...]) -> None:
        """Raise LedgerError unless each value has the type at its place in `types`; a text may be null.

        SQLite would store values of other types, but no ledger does.
        """
        if (*map(type, row),) == types:  # `tuple` would leave free tuples behind; see `record.py`
            return
        for value, kind in zip(row, types, strict=True):
            if type(value) is not kind and not (value is None and kind is str):
                raise self.damaged(
                    f"it has a value of type {type(value).__name__} instead of {kind.__name__}"
                )

    def damaged(self, reason: str) -> LedgerError:
        """Return the error for content that SQLite accepts but no ledger has."""
        return ledger_error(Damaged(reason), self.path)

    def begin(self) -> None:
        """Begin a transaction and take the write lock until `commit` or `roll_back`."""
        self._changes = self._connection.total_changes
        if not self._has_turn:
            self._has_turn = self._turn.acquire(timeout=self._busy_timeout_s)
        try:
            self._connection.execute("BEGIN IMMEDIATE")
        except FAULTS as error:
            if not self._connection.in_transaction:
                self._end_turn()
            raise ledger_error(error, self.path) from error

    @property
    def has_changed(self) -> bool:
        """Whether anything was written since `begin`."""
        return self._connection.total_changes != self._changes

    def commit(self) -> None:
        """End the transaction. Everything that was read or written in it is durable when this returns."""
        try:
            self._connection.execute("COMMIT")
        except FAULTS as error:
            raise ledger_error(error, self.path) from error
        if self.has_changed:
            self._is_synced = True
            self._shorten_log()
        self._end_turn()
        self._sync()

    def roll_back(self) -> None:
        """End the transaction and undo its changes."""
        roll_back(self._connection)
        self._end_turn()

    def _end_turn(self) -> None:
        if self._has_turn:
            self._has_turn = False
            self._turn.release()

    def check(self) -> list[str]:
        """Return the faults that SQLite's integrity check finds."""
        try:
            found = [row[0] for row in self._connection.execute("PRAGMA quick_check")]
        except FAULTS as error:
            return [str(error)]
        return [] if found == ["ok"] else found

    def _sync(self) -> None:
        """Make the log durable that this connection found when it opened the file, once."""
        if self._is_synced or self._connection.in_transaction:
            return
        try:
            log = os.open(f"{self.path}-wal", os.O_RDONLY)
            try:
                if os.fstat(log).st_size:
                    os.fdatasync(log)
                    sync_folder(self.path)
            finally:
                os.close(log)
        except FileNotFoundError:
            pass  # The last process that closed the ledger moved the log into the file, and synced that.
        except FAULTS as error:
            raise ledger_error(error, self.path) from error
        self._is_synced = True

    def _shorten_log(self) -> None:
        """Move a long log into the file. If that fails the ledger only keeps its long log."""
        try:
            if os.stat(f"{self.path}-wal").st_size > self.max_log_bytes:
                self._set_busy_timeout(_CHECKPOINT_TIMEOUT_S)
                try:
                    self._connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
                finally:
                    self._set_busy_timeout(self._busy_timeout_s)
        except FAULTS:
            pass

    def _set_busy_timeout(self, seconds: float) -> None:
        self._connection.execute(f"PRAGMA busy_timeout={int(seconds * 1000)}").fetchall()

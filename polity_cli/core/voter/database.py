"""Wraps a ledger's SQLite connection, and ensures that it returns only durable data.

What a voter promised and accepted must survive `kill -9` and a power cut. Hooks, an agent and commands use
the ledger at the same time.

- **Consistent**: a transaction takes the write lock *before* it reads (`BEGIN IMMEDIATE`), so no two
  processes act on the same old state. Outside of a transaction, each read is one statement, which sees one
  state.
- **Durable**: with `synchronous=FULL`, SQLite syncs the write-ahead log within each commit, before other
  processes can see the commit. It also syncs the folder when it creates the log. The database file and its
  `-wal` together are always a valid ledger, so a process may exit at any moment without closing it, even by
  `os._exit`.
- **Durable before it is read**: a process may be killed after it wrote a commit to the log and before it
  synced the log. The next process then reads this commit, although a power cut could still remove it. So each
  connection syncs the log once, by a commit of its own or explicitly, before it returns anything that it has
  read.
- **Short log**: only one process at a time checkpoints the log, under the write lock. SQLite's automatic
  checkpoints are turned off because they do not take that lock: up to version 3.51.2, commits can be lost if
  two checkpoints coincide with a writer (sqlite.org/wal.html, "The WAL-Reset Bug").
"""

import os
import sqlite3
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from polity_cli.core.voter.schema import (
    FAULTS,
    Damaged,
    as_ledger_error,
    ledger_error,
    roll_back,
    sync_folder,
)
from polity_cli.errors import LedgerError
from polity_cli.system.forks import after_fork
from polity_cli.system.shell import shell_line

_MAX_LOG_BYTES = 64 * 4096
"""A longer log is checkpointed. A hook that alone has the ledger open reads the whole log for each query."""

_CHECKPOINT_TIMEOUT_S = 0.1
"""How long a commit waits for a checkpoint. A reader that was suspended can block checkpoints."""

_thread_locks: dict[str, threading.Lock] = {}
"""A lock for each ledger's path, on which the threads of this process queue for a transaction. SQLite's own
lock has no queue: a waiting thread would sleep for some milliseconds between attempts."""
after_fork(_thread_locks.clear)  # the owning threads do not exist in the child


class LedgerDb:
    """A connection to a ledger's file. All methods except `check` and `roll_back` may raise LedgerError."""

    def __init__(self, path: str, connection: sqlite3.Connection, busy_timeout_s: float) -> None:
        self.path = path
        self._connection = connection
        self.max_log_bytes = _MAX_LOG_BYTES
        self._busy_timeout_s = busy_timeout_s
        self._is_synced = False
        self._changes_at_begin = 0
        self._thread_lock = _thread_locks.setdefault(path, threading.Lock())
        self._has_thread_lock = False
        self._is_in_group = False
        self.has_group_changed = False
        """Whether an earlier transaction of the current `group` has written a new serial number."""

    def close(self) -> None:
        """Close the connection. Closing the last connection of all processes checkpoints the log."""
        self._connection.close()
        self._release_thread_lock()

    def execute(
        self, sql: str, values: tuple[object, ...] = (), types: tuple[type, ...] = ()
    ) -> list[tuple[Any, ...]]:
        """Execute one statement and return its rows. With `types`, check the type of each value.

        Outside of a transaction, everything that was read or written is durable when this returns.
        """
        with as_ledger_error(self.path):
            rows = self._connection.execute(sql, values).fetchall()
        if types:
            for row in rows:
                self.expect(row, types)
        self._sync()
        return rows

    def execute_many(self, sql: str, rows: Sequence[tuple[object, ...]]) -> None:
        """Execute one statement for each row of values, within a transaction."""
        if rows:
            with as_ledger_error(self.path):
                self._connection.executemany(sql, rows)

    def expect(self, row: tuple[object, ...], types: tuple[type, ...]) -> None:
        """Raise LedgerError unless each value has the corresponding type in `types`; a `str` may be NULL.

        SQLite stores any type in any column, but polity does not, so a wrong type means damage.
        """
        for value, kind in zip(row, types, strict=True):
            if type(value) is not kind and not (value is None and kind is str):
                raise self.damaged(
                    f"it has a value of type {type(value).__name__} instead of {kind.__name__}"
                )

    def damaged(self, reason: str) -> LedgerError:
        """Return the error for content that is valid for SQLite, but that polity never writes."""
        return ledger_error(Damaged(reason), self.path)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Hold the write lock for a `with` block; commit at its end, or roll back if anything raises."""
        self.begin()
        try:
            yield
            self.commit()
        except BaseException:
            self.roll_back()
            raise

    @contextmanager
    def snapshot(self) -> Iterator[int]:
        """Give all reads in a `with` block one consistent view.

        Yields a version number that changes when another connection commits.
        """
        self.execute("BEGIN")
        try:
            yield self.execute("PRAGMA data_version")[0][0]
        finally:
            roll_back(self._connection)

    @contextmanager
    def without_waiting(self) -> Iterator[None]:
        """Within a `with` block, a transaction fails at once if another has the write lock."""
        usual_s = self._busy_timeout_s
        self._busy_timeout_s = 0.0
        try:
            with as_ledger_error(self.path):
                self._set_busy_timeout(0.0)
            yield
        finally:
            self._busy_timeout_s = usual_s
            with as_ledger_error(self.path):
                self._set_busy_timeout(usual_s)

    @contextmanager
    def group(self) -> Iterator[None]:
        """Join all transactions of a `with` block into one. None of them is durable before the block ends.

        If any of them fails, all are rolled back and the block raises.
        """
        with self.transaction():
            changes_at_begin = self._changes_at_begin
            self._is_in_group = True
            try:
                yield
            finally:
                self._changes_at_begin = changes_at_begin
                self._is_in_group = False
                self.has_group_changed = False

    @property
    def is_in_transaction(self) -> bool:
        return self._connection.in_transaction

    @property
    def is_in_group(self) -> bool:
        return self._is_in_group

    def begin(self) -> None:
        """Begin a transaction and take the write lock until `commit` or `roll_back`."""
        self._changes_at_begin = self._connection.total_changes
        if self._is_in_group:
            if not self._connection.in_transaction:
                raise LedgerError(f"a transaction on the ledger {self.path} was rolled back")
            return
        if not self._has_thread_lock:
            self._has_thread_lock = self._thread_lock.acquire(timeout=self._busy_timeout_s)
        try:
            self._connection.execute("BEGIN IMMEDIATE")
        except FAULTS as error:
            if not self._has_thread_lock and getattr(error, "sqlite_errorname", "") == "SQLITE_BUSY":
                raise LedgerError(
                    f"the ledger {self.path} is still locked, and an earlier write by this process has not "
                    "finished",
                    hint=f"check whether its disk is slow, and who else has it open: "
                    f"fuser -v {shell_line([self.path])}",
                ) from error
            if not self._connection.in_transaction:
                self._release_thread_lock()
            raise ledger_error(error, self.path) from error

    @property
    def has_changed(self) -> bool:
        """Whether anything was written since `begin`."""
        return self._connection.total_changes != self._changes_at_begin

    def commit(self) -> None:
        """Commit. Everything that the transaction has read or written is durable when this returns.

        Within a `group`, that holds only when the group ends.
        """
        if self._is_in_group:
            return
        with as_ledger_error(self.path):
            self._connection.execute("COMMIT")
        if self.has_changed:
            self._is_synced = True
            self._shorten_log()
        self._release_thread_lock()
        self._sync()

    def rewrite_header(self) -> None:
        """Commit a page that changes nothing. SQLite would skip the write for a row that stays the same."""
        with self.transaction():
            self.execute(f"PRAGMA user_version={int(self.execute('PRAGMA user_version')[0][0])}")
            self._changes_at_begin -= 1  # SQLite counts only rows, and the log must stay short

    def roll_back(self) -> None:
        """Undo the changes of the transaction, and release the write lock."""
        roll_back(self._connection)
        self._release_thread_lock()

    def _release_thread_lock(self) -> None:
        if self._has_thread_lock:
            self._has_thread_lock = False
            self._thread_lock.release()

    def check(self) -> list[str]:
        """Return the faults that SQLite's integrity check finds."""
        try:
            messages = [row[0] for row in self._connection.execute("PRAGMA quick_check")]
        except FAULTS as error:
            return [str(error)]
        return [] if messages == ["ok"] else messages

    def _sync(self) -> None:
        """Sync the log once, to make the commits durable that this connection found when it was opened."""
        if self._is_synced or self._connection.in_transaction:
            return
        # If there is no log, the last process that closed the ledger has checkpointed it and synced the file.
        with as_ledger_error(self.path), suppress(FileNotFoundError), open(f"{self.path}-wal", "rb") as log:
            if os.fstat(log.fileno()).st_size:
                os.fdatasync(log.fileno())
                sync_folder(self.path)
        self._is_synced = True

    def _shorten_log(self) -> None:
        """Checkpoint the log if it is long. A failure is harmless: the log just stays long."""
        with suppress(*FAULTS):
            if self._is_log_long():
                self._set_busy_timeout(_CHECKPOINT_TIMEOUT_S)
                try:
                    self._connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
                finally:
                    self._set_busy_timeout(self._busy_timeout_s)

    def _is_log_long(self) -> bool:
        size = os.stat(f"{self.path}-wal").st_size
        if size <= _MAX_LOG_BYTES:
            return False
        # Only a commit starts a checkpoint, so a log that had filled the disk would keep the disk full.
        disk = os.statvfs(self.path)
        return size > min(self.max_log_bytes, disk.f_bavail * disk.f_frsize)

    def _set_busy_timeout(self, seconds: float) -> None:
        self._connection.execute(f"PRAGMA busy_timeout={int(seconds * 1000)}").fetchall()

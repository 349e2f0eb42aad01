"""Provides an SQLite connection that is safe across fork.

A child inherits SQLite's in-memory record of its locks, but not the locks themselves. If the child closed
such a connection later, it could delete a write-ahead log that contains other processes' votes. Its own
connections would share that record too, and could use a log that others have deleted. A fork therefore waits
until no connection is in use, and the child closes them all immediately. A fork from C does not wait, so the
child checks for itself which connections were in use.
"""

import os
import sqlite3
import struct
import threading
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, override
from weakref import WeakSet

from polity_cli.errors import LedgerError
from polity_cli.system.clock import monotonic
from polity_cli.system.forks import after_fork, check_for_fork

with suppress(ImportError):  # `polity_cli.testing` runs on any system
    import fcntl

_LONGEST_DELAY_S = 2.0
"""The longest time that a fork waits for connections to become idle.

A limit is needed because a disk may hang, and a signal handler may fork during a transaction of its own
thread.
"""
_READ_BYTES = 0x4000_0002, 510
"""The bytes that SQLite's readers lock (sqlite.org/fileformat.html, "The Lock-Byte Page")."""


class Rows(list[Any]):
    """All rows of a statement. Unlike a cursor, they leave no statement unfinished."""

    def fetchall(self) -> list[Any]:
        return self

    def fetchone(self) -> Any:
        return self[0] if self else None


class LedgerConnection(sqlite3.Connection):
    """Holds `in_use` during each statement and each transaction. Only one thread at a time may use it."""

    def __init__(self, path: str, *, timeout_s: float, one_thread: bool) -> None:
        check_for_fork()
        self.path = os.path.abspath(path)
        if self.path in _forks.unusable:
            raise LedgerError(
                f"this process cannot use the ledger {path}: it was forked while its parent was using it",
                hint="start this process again",
            )
        self.in_use = threading.RLock()
        self._is_using = self.is_closed = False
        self._thread = threading.get_ident() if one_thread else None
        with _forks.opening:
            # The child closes the connections of all threads, which sqlite3's own check would refuse.
            super().__init__(path, timeout=timeout_s, isolation_level=None, check_same_thread=False)
            _forks.connections.add(self)

    @override
    def execute(self, sql: str, values: Any = (), /) -> Rows:  # type: ignore[override]
        self._acquire()
        try:
            return Rows(super().execute(sql, values))
        finally:
            self._release_if_idle()

    @override
    def executemany(self, sql: str, rows: Iterable[Any], /) -> Rows:  # type: ignore[override]
        self._acquire()
        try:
            return Rows(super().executemany(sql, rows))
        finally:
            self._release_if_idle()

    @override
    def close(self) -> None:
        if not self.is_closed:
            self._acquire()
            try:
                super().close()
                self.is_closed = True
            finally:
                self._release_if_idle()

    def _acquire(self) -> None:
        if self._thread not in (None, threading.get_ident()):
            raise sqlite3.ProgrammingError("the connection belongs to another thread")
        if not self._is_using:
            self._is_using = self.in_use.acquire()

    def _release_if_idle(self) -> None:
        if self.is_closed or not self.in_transaction:
            self._is_using = False
            self.in_use.release()

    @property
    def is_idle(self) -> bool:
        return not (self._is_using or self.in_transaction)

    def close_inherited(self) -> None:
        self._thread = None
        self.close()


class _Forks:
    """The open connections of this process. `unusable` has the files whose connections it could not close."""

    def __init__(self) -> None:
        self.opening = threading.RLock()
        self.connections: WeakSet[LedgerConnection] = WeakSet()
        self.unusable: set[str] = set()
        self._idle: list[LedgerConnection] = []

    def before(self) -> None:
        self.opening.acquire()
        until_s = monotonic() + _LONGEST_DELAY_S
        self._idle = [
            connection
            for connection in self.connections
            if connection.in_use.acquire(timeout=max(0.0, until_s - monotonic()))
        ]

    def in_parent(self) -> None:
        while self._idle:
            self._idle.pop().in_use.release()
        self.opening.release()

    def in_child(self) -> None:
        inherited = [connection for connection in self.connections if not connection.is_closed]
        self._idle = []
        self.opening = threading.RLock()
        self.connections = WeakSet()
        for connection in inherited:
            if connection.is_idle:
                connection.in_use = threading.RLock()  # `before` has acquired it, unless the fork was from C
        for path in {connection.path for connection in inherited}:
            of_file = [connection for connection in inherited if connection.path == path]
            try:
                fd = _block_checkpoints(path)
            except FileNotFoundError:
                continue  # SQLite leaves the log of a deleted file alone
            except OSError:
                self.unusable.add(path)
                continue
            if all(connection.is_idle for connection in of_file):
                for connection in of_file:
                    connection.close_inherited()
                os.close(fd)
            else:
                self.unusable.add(path)  # the lock stays, because these may yet be closed


def _block_checkpoints(path: str) -> int:
    """Lock the file as another process would, so that closing a connection leaves the log alone."""
    fd = os.open(path, os.O_RDONLY)
    fcntl.fcntl(fd, fcntl.F_OFD_SETLKW, struct.pack("hhqqi4x", fcntl.F_RDLCK, os.SEEK_SET, *_READ_BYTES, 0))
    return fd


_forks = _Forks()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_forks.before, after_in_parent=_forks.in_parent)
after_fork(_forks.in_child)

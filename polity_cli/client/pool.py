"""Keeps sessions for the next operations of a process, because opening a session takes as long as a query."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from time import monotonic

from polity_cli.client.session import Session

KEPT_S = 10.0
"""An older session is closed, because what it knows of its node and the electorate may be out of date."""
_SAVE_EVERY_S = 1.0
_KEPT_WHEN_IDLE = 4
_KEPT_PER_OPERATION = 4
"""So busy threads share a set of sessions, and the set shrinks again when their work ends."""


class SessionPool:
    """Lends each session to one thread at a time. `open_session` is called in that thread."""

    def __init__(self, open_session: Callable[[], Session]) -> None:
        self._open_session = open_session
        self._lock = threading.Lock()
        self._idle: list[tuple[Session, float]] = []
        self._operations = 0
        self._cleared_s = float("-inf")
        self._is_closed = False
        self._saved_s = float("-inf")

    @contextmanager
    def lend(self, should_stop: Callable[[], bool]) -> Iterator[Session]:
        """Lend a session for one operation, which ends early if `should_stop`. An exception closes it."""
        with self._lock:
            self._operations += 1
            unwanted = self._pop_old()
            kept = self._idle.pop() if self._idle else None
        reusable = None
        try:
            session, opened_s = kept or self._open()
            unwanted.append(session)
            session.voters.should_stop = should_stop
            yield session
            reusable = unwanted.pop(), opened_s
            if kept is None:
                self._save_serials(session)
        finally:
            for old in unwanted + self._finish(reusable):
                old.close()
                self._save_serials(old)

    def clear(self) -> None:
        """Close the idle sessions, and those in use when their operation has ended."""
        with self._lock:
            idle, self._idle, self._cleared_s = self._idle, [], monotonic()
        for session, _ in idle:
            session.close()
        if idle:
            idle[-1][0].save_serials()  # the session that was used last

    def close(self) -> None:
        """Keep no session from now on."""
        self._is_closed = True
        self.clear()

    def _save_serials(self, session: Session) -> None:
        """Saving takes the voter's write lock, and all sessions have seen much the same numbers."""
        if session.rolled_back or monotonic() >= self._saved_s + _SAVE_EVERY_S:
            self._saved_s = monotonic()
            session.save_serials(in_background=True)

    def _open(self) -> tuple[Session, float]:
        opened_s = monotonic()
        return self._open_session(), opened_s

    def _finish(self, reusable: tuple[Session, float] | None) -> list[Session]:
        """End an operation. Returns the sessions that are no longer needed."""
        with self._lock:
            self._operations -= 1
            if reusable is not None:
                self._idle.append(reusable)
            most = 0 if self._is_closed else _KEPT_WHEN_IDLE + _KEPT_PER_OPERATION * self._operations
            count = max(0, len(self._idle) - most)
            unwanted, self._idle = self._idle[:count], self._idle[count:]
        return [session for session, _ in unwanted]

    def _pop_old(self) -> list[Session]:
        oldest_s = max(monotonic() - KEPT_S, self._cleared_s)
        old = [session for session, opened_s in self._idle if opened_s <= oldest_s]
        if old:
            self._idle = [kept for kept in self._idle if kept[0] not in old]
        return old

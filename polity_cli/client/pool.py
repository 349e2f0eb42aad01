"""Keeps sessions for the next operations of a process, because opening one takes as long as a query."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from time import monotonic

from polity_cli.client.session import Session

KEPT_S = 10.0
"""What a session knows of its node and the electorate may be out of date later."""
_MOST_KEPT = 4


class SessionPool:
    """Lends each session to one thread at a time. `open_session` is called in that thread."""

    def __init__(self, open_session: Callable[[], Session]) -> None:
        self._open_session = open_session
        self._idle: list[tuple[Session, float]] = []
        self._is_closed = False

    @contextmanager
    def lend(self, should_stop: Callable[[], bool], later: list[Callable[[], None]]) -> Iterator[Session]:
        """A session for one operation, which ends early if `should_stop`. It is not kept if the block raises.

        Appends to `later` what to do after the outcome was reported.
        """
        kept = self._take(later)
        session, until_s = kept or (self._open_session(), monotonic() + KEPT_S)
        session.operations.should_stop = should_stop
        try:
            yield session
        except BaseException:
            _end(session, later)
            raise
        if self._is_closed or len(self._idle) >= _MOST_KEPT:
            _end(session, later)
            return
        if kept is None:
            later.append(session.remember_later())
        self._idle.append((session, until_s))

    def clear(self) -> None:
        """Close the sessions that nobody uses."""
        later: list[Callable[[], None]] = []
        with suppress(IndexError):
            while True:
                _end(self._idle.pop()[0], later)
        for work in later:
            work()

    def close(self) -> None:
        """Keep no session from now on."""
        self._is_closed = True
        self.clear()

    def _take(self, later: list[Callable[[], None]]) -> tuple[Session, float] | None:
        """A session that is recent enough, if there is one. Closes the others."""
        with suppress(IndexError):  # another thread may take the last one
            while True:
                session, until_s = self._idle.pop()
                if monotonic() < until_s:
                    return session, until_s
                _end(session, later)
        return None


def _end(session: Session, later: list[Callable[[], None]]) -> None:
    later.append(session.remember_later())
    session.close()

"""Keeps sessions for the next operations of a process, because opening a session takes as long as a query."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from time import monotonic

from polity_cli.client.session import Session

KEPT_S = 10.0
"""An older session is closed, because what it knows of its node and the electorate may be out of date."""
_MOST_KEPT = 4


class SessionPool:
    """Lends each session to one thread at a time. `open_session` is called in that thread."""

    def __init__(self, open_session: Callable[[], Session]) -> None:
        self._open_session = open_session
        self._idle: list[tuple[Session, float]] = []
        self._is_closed = False

    @contextmanager
    def lend(self, should_stop: Callable[[], bool]) -> Iterator[Session]:
        """Lend a session for one operation, which ends early if `should_stop`. An exception closes it."""
        kept = self._take()
        session, until_s = kept or (self._open_session(), monotonic() + KEPT_S)
        session.voters.should_stop = should_stop
        try:
            yield session
        except BaseException:
            _retire(session)
            raise
        if self._is_closed or len(self._idle) >= _MOST_KEPT:
            _retire(session)
            return
        if kept is None:
            session.save_serials(in_background=True)
        self._idle.append((session, until_s))

    def clear(self) -> None:
        """Close the idle sessions."""
        with suppress(IndexError):
            while True:
                session, _ = self._idle.pop()
                session.close()
                session.save_serials()

    def close(self) -> None:
        """Keep no session from now on."""
        self._is_closed = True
        self.clear()

    def _take(self) -> tuple[Session, float] | None:
        """Return an idle session that is recent enough, if any. Closes the older sessions on the way."""
        with suppress(IndexError):  # another thread may take the last session
            while True:
                session, until_s = self._idle.pop()
                if monotonic() < until_s:
                    return session, until_s
                _retire(session)
        return None


def _retire(session: Session) -> None:
    session.close()
    session.save_serials(in_background=True)

"""Polls a quorum to confirm that this node still holds the role."""

import os
import threading
from collections.abc import Callable
from contextlib import suppress

from polity_cli.client.session import Session
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import PolityError, SerfError
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.transport.news import Subscription

_READ_LEDGER_S = 0.5
_NEWS_AFTER_S = 0.02
"""News within this time of a query waits, so a short block needs no connection, and a busy role little."""
_SESSION_KEPT_S = 4.0
"""Opening a session costs more than a renewal. An older session may lack a Serf agent that is back."""
_SHORTEST_LIMIT_S = 0.8
"""By Serf, each of a confirmation's two round trips takes a gossip tick, or two if a message is lost."""
ANSWERED = b"\0"
"""Signal numbers arrive through the same pipe, and no signal has the number 0."""


class Confirmer(threading.Thread):
    """Asks every `check_s` seconds, and at once if this node's voter has seen a newer term.

    An answer is the time of a query, and the resulting tenure or error. The thread passes it to `on_answer`;
    without one it appends it to `answers` and writes to the pipe `wake`. With `news`, the agent wakes the
    thread, which otherwise polls this node's ledger.
    """

    def __init__(
        self,
        held: HeldRole,
        on_answer: Callable[[float, Tenure | PolityError], None] | None = None,
        news: Subscription | None = None,
    ) -> None:
        super().__init__(name="confirmer", daemon=True)
        self._held = held
        self._on_answer = on_answer or self._wake_runner
        self._news = news
        self._check_s = held.job.bounds.check_s
        grace_s = held.job.bounds.grace_s
        self._limit_s = min(QUERY_TIMEOUT_S, max(_SHORTEST_LIMIT_S, grace_s / 2))
        self._retry_s = min(self._check_s, grace_s / 6)
        self._asked_s = self._confirmed_s = held.confirmed_s
        # Count from the last query, not from its answer: if that was slow, little of the grace is left.
        self._next_s = self._asked_s + self._check_s
        self._took_s = max(0.0, boottime_s() - held.confirmed_s)
        """How long the last confirmation took."""
        self.wake = -1
        self._stopped = threading.Event()
        self._newest_term = held.tenure.term
        self.answers: list[tuple[float, Tenure | PolityError]] = []

    def stop(self) -> None:
        self._stopped.set()

    def run(self) -> None:
        while not self._wait_until(self._next_s):
            self._asked_s = boottime_s()
            try:
                with self._held.session(self._limit_s, self._stopped.is_set) as session:
                    self._ask_repeatedly(session)
            except PolityError as error:
                self._report(error, self._retry_s)
        if self._news is not None:
            self._news.close()

    def _ask_repeatedly(self, session: Session) -> None:
        """Ask now, and whenever it is due, until a new session is needed. Raises PolityError."""
        close_at_s = boottime_s() + _SESSION_KEPT_S
        self._ask(session)
        # Serf may have restarted since the last query, which only a new session can tell.
        with suppress(SerfError):
            while self._next_s < close_at_s and not self._wait_until(self._next_s):
                self._ask(session)

    def _ask(self, session: Session) -> None:
        bounds = self._held.job.bounds
        spare_s = min(bounds.spare_s, bounds.grace_s - 2 * self._took_s)
        with self._held.admitted(session, bounds.grace_s / 3, self._confirmed_s + spare_s - boottime_s()):
            self._asked_s = boottime_s()
            tenure = self._held.confirm(session, Deadline(self._limit_s))
        self._confirmed_s, self._took_s = self._asked_s, boottime_s() - self._asked_s
        self._report(tenure, self._check_s)

    def _report(self, answer: Tenure | PolityError, next_after_s: float) -> None:
        self._next_s = self._asked_s + next_after_s
        self._on_answer(self._asked_s, answer)

    def _wake_runner(self, asked_s: float, answer: Tenure | PolityError) -> None:
        self.answers.append((asked_s, answer))
        with suppress(OSError):
            os.write(self.wake, ANSWERED)

    def _wait_until(self, next_s: float) -> bool:
        """Sleep until the next query is due. Returns True if `stop` was called."""
        if self._news is not None and self._stopped.wait(min(_NEWS_AFTER_S, next_s - boottime_s())):
            return True
        while (left_s := next_s - boottime_s()) > 0:
            sleep_s = min(_READ_LEDGER_S, left_s)
            if self._news is not None and self._news.wait(sleep_s):
                self._next_s = boottime_s()
                break
            if self._stopped.wait(sleep_s if self._news is None else 0):
                return True
            if self._news is not None and self._news.is_served:
                continue
            if left_s <= _READ_LEDGER_S:
                break  # opening the ledger takes two syncs, and the query is due anyway
            with suppress(PolityError):
                # Each newer term counts once: it may only have been proposed, and stay undecided for ever.
                if (newest := self._held.newest_term_here()) > self._newest_term:
                    self._newest_term = newest
                    self._next_s = boottime_s()
                    return False
        return self._stopped.wait(0)

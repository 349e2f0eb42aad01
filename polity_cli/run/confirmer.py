"""Polls a quorum to confirm that this node still holds the role."""

import os
import threading
from contextlib import suppress

from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline, boottime_s

_READ_LEDGER_S = 0.5
ANSWERED = b"\0"
"""Signal numbers arrive through the same pipe, and no signal has the number 0."""


class Confirmer(threading.Thread):
    """Asks every `check_s` seconds, and at once if this node's voter has seen a newer term.

    `answers` holds pairs: the time of a query, and the resulting tenure or error. After each answer the
    thread writes to the pipe `wake`.
    """

    def __init__(self, held: HeldRole) -> None:
        super().__init__(name="confirmer", daemon=True)
        self._held = held
        self._check_s = held.job.bounds.check_s
        self.wake = -1
        self._stopped = threading.Event()
        self._newest_term = held.tenure.term
        self.answers: list[tuple[float, Tenure | PolityError]] = []

    def stop(self) -> None:
        self._stopped.set()

    def run(self) -> None:
        # Count from the last confirmation: if its answer was slow, little of the grace is left.
        next_s = self._held.confirmed_s + self._check_s
        while not self._wait_until(next_s):
            asked_s = boottime_s()
            self.answers.append((asked_s, self._ask()))
            with suppress(OSError):
                os.write(self.wake, ANSWERED)
            next_s = boottime_s() + self._check_s

    def _ask(self) -> Tenure | PolityError:
        limit_s = min(QUERY_TIMEOUT_S, self._held.job.bounds.grace_s / 2)
        try:
            with self._held.session(limit_s) as session:
                return self._held.confirm(session, Deadline(limit_s))
        except PolityError as error:
            return error

    def _wait_until(self, next_s: float) -> bool:
        """Sleep until the next query is due. Returns True if `stop` was called."""
        while (left_s := next_s - boottime_s()) > 0:
            if self._stopped.wait(min(_READ_LEDGER_S, left_s)):
                return True
            with suppress(PolityError):
                # Each newer term counts once: it may only have been proposed, and stay undecided for ever.
                if (newest := self._held.newest_term_here()) > self._newest_term:
                    self._newest_term = newest
                    return False
        return self._stopped.is_set()

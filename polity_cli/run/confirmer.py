"""Asks a quorum again and again to confirm that this node still holds the role."""

import threading
from collections.abc import Callable
from contextlib import closing

from polity_cli.client.follow import Follower
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.stop import Stop
from polity_cli.transport.port import GOSSIP_TICK_S

_NEWS_AFTER_S = 0.02
"""News within this time of a query waits, so short work needs no subscription, and a busy role little."""
_SHORTEST_LIMIT_S = 0.8
"""By Serf, each of a confirmation's two round trips takes a gossip tick, or two if a message is lost."""


class Confirmer(threading.Thread):
    """Asks every `check_s` seconds, and at once if this node's voter has seen a newer term.

    The thread calls `on_answer` with the time of each query, and the resulting tenure or error.
    """

    def __init__(self, held: HeldRole, on_answer: Callable[[float, Tenure | PolityError], None]) -> None:
        super().__init__(name="confirmer", daemon=True)
        self._held = held
        self._on_answer = on_answer
        self._stopped = Stop()
        self._asked_s = self._confirmed_s = held.confirmed_s
        self._took_s = max(0.0, boottime_s() - held.confirmed_s)
        """How long the last confirmation took."""

    def stop(self) -> None:
        self._stopped.set()

    def run(self) -> None:
        held, bounds = self._held, self._held.job.bounds
        pause_s = bounds.check_s
        with closing(held.client.follow(held.node, [held.job.role], self._stopped)) as follower:
            # Count from the last query, not from its answer: if that was slow, little of the grace is left.
            while not self._wait_until(self._asked_s + pause_s, follower):
                self._asked_s = boottime_s()
                answer: Tenure | PolityError
                try:
                    answer, pause_s = self._ask(), self._pause_s()
                except PolityError as error:
                    answer, pause_s = error, min(bounds.check_s, bounds.grace_s / 6)
                self._on_answer(self._asked_s, answer)

    def _ask(self) -> Tenure:
        held, bounds = self._held, self._held.job.bounds
        limit_s = min(QUERY_TIMEOUT_S, max(_SHORTEST_LIMIT_S, bounds.grace_s / 2))
        wait_until_s = self._confirmed_s + min(bounds.spare_s, bounds.grace_s - 2 * self._took_s)
        with (
            held.session(limit_s, self._stopped) as session,
            held.admitted(session, bounds.grace_s / 3, wait_until_s - boottime_s()),
        ):
            self._asked_s = boottime_s()
            tenure = held.confirm(session, Deadline(limit_s))
        self._confirmed_s, self._took_s = self._asked_s, boottime_s() - self._asked_s
        return tenure

    def _pause_s(self) -> float:
        """The time until the next confirmation: longer after a slow one, because Serf carries few queries."""
        bounds = self._held.job.bounds
        return max(bounds.check_s, bounds.given_lease_s / 4 if self._took_s >= GOSSIP_TICK_S else 0)

    def _wait_until(self, next_s: float, follower: Follower) -> bool:
        """Sleep until the next query is due. Returns True if `stop` was called."""
        self._stopped.wait(min(_NEWS_AFTER_S, next_s - boottime_s()))
        while (left_s := next_s - boottime_s()) > 0 and not self._stopped.is_set():
            if any(term > self._held.tenure.term for term in follower.wait(left_s).values()):
                break
        return self._stopped.is_set()

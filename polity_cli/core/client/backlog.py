"""Adjusts retries and timeouts when voters that run as hooks have a backlog.

Serf runs one hook at a time, and every hook receives every query in the cluster. A retry therefore makes
everyone wait longer, and a late reply does not mean that the voter is unhealthy.
"""

from collections.abc import Callable
from math import inf

from polity_cli.core.consensus import messages as m
from polity_cli.core.transport.port import Received
from polity_cli.system.clock import monotonic

_SLOW_ANSWER_S = 1.0
"""A first reply that takes longer than this was queued behind other queries."""
_MAX_TIMEOUT_FACTOR = 8
"""The maximum duration of an operation, as a multiple of its timeout.

Contention can keep an operation undecided even though replies keep arriving.
"""


class Backlog:
    """Tracks the queries and replies of one caller on `node`, whose timeout is `limit_s`.

    `has_other_senders` returns whether other local commands are querying the voters or waiting to. If none
    are, the timing is unchanged unless `is_likely` says that a backlog is expected. `on_wait` is called while
    replies can still be expected. Unless `is_fixed` is set, each new reply restarts the timeout.
    `has_new_agent` returns whether the local `polity agent` has started in the meantime.
    """

    def __init__(
        self,
        node: str,
        limit_s: float,
        *,
        has_other_senders: Callable[[], bool],
        on_wait: Callable[[], None] = lambda: None,
        has_new_agent: Callable[[], bool] = lambda: False,
        leave_gate: Callable[[], None] = lambda: None,
        is_likely: bool = False,
        is_fixed: bool = False,
    ) -> None:
        self._node = node
        self._limit_s = limit_s
        self._has_other_senders = has_other_senders
        self._on_wait = on_wait
        self._has_new_agent = has_new_agent
        self.leave_gate = leave_gate
        """Stops keeping other local commands waiting (`operations/gate.py`)."""
        self._is_likely = is_likely
        self._is_fixed = is_fixed
        self.is_seen = has_other_senders()
        """Whether there is evidence of a backlog: another local command, or a slow reply."""
        self._query: m.Query | None = None
        self._is_stand = False
        self._answered: set[str] = set()
        self._started_s = self._sent_at_s = self._last_reply_at_s = monotonic()

    def asked(self, query: m.Query, *, again: bool) -> None:
        """Record that a query was sent. `again` marks a retransmission."""
        if not again:
            self._query = query
            self._answered = set()
        self._is_stand = isinstance(query, m.Stand) and not again
        self._sent_at_s = monotonic()

    def listened(self, received: Received | None) -> None:
        """Record the result of a wait: a reply, or None if none arrived."""
        now_s = monotonic()
        if received and self._is_answer(received.reply) and received.node not in self._answered:
            if self._is_likely and not self._answered and now_s > self._sent_at_s + _SLOW_ANSWER_S:
                self.is_seen = True
            self._answered.add(received.node)
            self._last_reply_at_s = now_s
        self.is_seen = self.is_seen or self._has_other_senders()
        if now_s < self._last_reply_at_s + self._limit_s:
            self._on_wait()

    def _is_answer(self, reply: m.Reply) -> bool:
        query = self._query
        if query is None or reply.attempt != query.attempt:
            return False
        if isinstance(query, m.Accept) and isinstance(
            reply, m.State
        ):  # late promises carry the same attempt ID
            return reply.accepted >= query.ballot or reply.promised > query.ballot
        return True

    @property
    def answers(self) -> int:
        """The number of nodes that have replied to the latest query."""
        return len(self._answered)

    @property
    def give_up_at_s(self) -> float:
        """The earliest time at which an operation may time out."""
        if self._is_fixed or not self.is_seen:
            return -inf
        return min(
            self._last_reply_at_s + self._limit_s, self._started_s + _MAX_TIMEOUT_FACTOR * self._limit_s
        )

    def repeat_at_s(self, voters: frozenset[str]) -> float:
        """Return the earliest time to resend a query that too few of the `voters` have answered."""
        if self._has_new_agent():  # after a boot, nobody replied because no voter was listening yet
            return -inf
        # A query to the local hook cannot be lost, and all hooks have a similar backlog. So if the local hook
        # has not replied, a retry is pointless. `Stand` is the exception: the local hook receives it only
        # after another node has replied.
        awaits_own_hook = not self._answered and self._node in voters and not self._is_stand
        if awaits_own_hook and (self.is_seen or self._is_likely):
            return self._sent_at_s + 2 * self._limit_s / 3
        return max(self._sent_at_s, self._last_reply_at_s) + self._limit_s / 3 if self.is_seen else -inf

"""Schedules the queries with which a node checks who holds its configured roles.

The local voter learns of most changes from announcements, and these queries find the ones that it missed.
Every query reaches all voters, so the interval grows with the number of nodes and roles. Otherwise a hundred
nodes would flood the voters.
"""

from collections.abc import Collection

from polity_cli.core.transport.port import ANSWER_S
from polity_cli.system.clock import backoff_s, uniform

DEFAULT_INTERVAL_S = 20.0
"""The default query interval. Missed announcements are rare, and only delay a failover."""
_PER_ROLE_S = 2.0
"""However many roles a node has, it asks about one role in this time on average."""
_PER_NODE_S = 4.0
"""However many nodes there are, the voters get one query for each role in this time on average."""
_FIRST_DELAY_S = 1.5
"""The longest delay before a hook process's first query, in a small cluster.

Hooks have usually answered the other nodes' queries about the same event by then.
"""
_FIRST_DELAY_PER_NODE_S = 0.3
"""One event starts a process on every node, and their queries must not reach the hooks at once."""
RETRY_S = ANSWER_S
"""The retry delay after any error during failover. An earlier query may still be answered in that time."""
_MAX_TRIES = 2
_HOOK_FACTOR = 10
"""Without agents the voters are hooks, and each query starts a process on every node."""


class QuerySchedule:
    """The times of the next queries, by `boottime_s`; `nodes` is the number of nodes that may query.

    `is_once` is for a process that exits when the roles are settled. Such a process queries soon and then
    rarely, because it runs where the voters are hooks.
    """

    def __init__(self, roles: Collection[str], interval_s: float) -> None:
        self._roles = roles
        self._interval_s = interval_s or DEFAULT_INTERVAL_S
        self._next_s: dict[str, float] = {}
        self._unanswered: dict[str, int] = {}
        self.nodes = 1
        self.is_once = False

    def due(self, now_s: float) -> list[str]:
        """Return the roles to ask about now."""
        for role in self._roles:
            if role not in self._next_s:
                # Nodes that start together must not ask together.
                self._next_s[role] = now_s + self._first_delay_s() * (_jitter() - 0.5)
        return [role for role in self._roles if now_s >= self._next_s[role]]

    def query_sent(self, role: str, now_s: float) -> None:
        """Schedule a retry with exponential backoff, because silent voters may be overloaded."""
        tries = self._unanswered[role] = self._unanswered.get(role, 0) + 1
        self._next_s[role] = now_s + backoff_s(tries, RETRY_S, self._pause_s()) * _jitter()

    def query_answered(self, role: str, now_s: float) -> None:
        """Note that a quorum has answered."""
        self._unanswered[role] = 0
        self.postpone(role, now_s)

    def postpone(self, role: str, now_s: float) -> None:
        """Schedule the role's next query after the usual interval."""
        self._next_s[role] = now_s + self._pause_s() * _jitter()

    def has_given_up(self, role: str) -> bool:
        """Return whether so many queries in a row went unanswered that an `is_once` process gives up."""
        return self._unanswered.get(role, 0) >= _MAX_TRIES

    def reset(self) -> None:
        """Forget all times, because this node has joined another cluster."""
        self._next_s.clear()

    def _pause_s(self) -> float:
        pause_s = max(self._interval_s, _PER_ROLE_S * len(self._roles), _PER_NODE_S * self.nodes)
        return pause_s * _HOOK_FACTOR if self.is_once else pause_s

    def _first_delay_s(self) -> float:
        return max(_FIRST_DELAY_S, _FIRST_DELAY_PER_NODE_S * self.nodes) if self.is_once else self._pause_s()


def _jitter() -> float:
    return uniform(0.5, 1.5)

"""Decides how long a command in a large cluster waits for its silent agent before it asks through Serf.

A shared host or a common cron job delays many agents at once. If all their commands then queried Serf, which
carries about 20 queries a second in the whole cluster, they would make the overload worse.
"""

from collections.abc import Iterable

from polity_cli.core.transport.port import Node
from polity_cli.serf.member_status import MemberStatus

FEW_NODES = 10
"""Serf can carry the queries of this many nodes at once."""
_SHARE_OF_TIME = 1 / 3
"""The rest of a request's time is left for Serf, in case the agent really hangs."""
_LONGEST_WAIT_S = 10.0
"""An agent that is silent for longer is considered hung, however long the timeout is."""
_LATE_S = 0.5
"""A longer silence counts as a delay. Twenty shorter ones, as in a take-over, fit into _LONGEST_WAIT_S."""


def is_large_cluster(members: Iterable[Node]) -> bool:
    return sum(node.status == MemberStatus.ALIVE for node in members) > FEW_NODES


def wait_until_s(silent_since_s: float, deadline_s: float) -> float:
    """Return when a request stops waiting for the agent.

    The wait counts from the start of the silence, so the waits of successive requests do not add up.
    """
    return silent_since_s + min(_SHARE_OF_TIME * (deadline_s - silent_since_s), _LONGEST_WAIT_S)


class AgentDelays:
    """Adds up how long the agent has kept one session waiting.

    The delays share one allowance, as if they were a single silence. Otherwise an agent that answers each
    request just in time would cost more than one that hangs.
    """

    def __init__(self) -> None:
        self.earlier_s = 0.0
        """The sum of the delays before the current silence."""
        self._count = 0
        self._current_s = 0.0

    @property
    def total_s(self) -> float:
        return self.earlier_s + self._current_s

    @property
    def is_slow(self) -> bool:
        """Whether the agent was late repeatedly. A single stall says nothing about the next reply."""
        return self._count > 1

    def add_wait(self, seconds: float) -> None:
        self._current_s += seconds

    def end_silence(self) -> None:
        if self._current_s > _LATE_S:
            self._count += 1
            self.earlier_s += self._current_s
        self._current_s = 0.0

"""Decides how long a command in a large cluster waits for its silent agent before it asks through Serf.

A shared host or a common cron job delays many agents at once. If all their commands then queried Serf, which
carries about 20 queries a second in the whole cluster, they would make the overload worse.
"""

from collections.abc import Iterable

from polity_cli.serf.member_status import MemberStatus
from polity_cli.transport.port import Node

FEW_NODES = 10
"""Serf can carry the queries of this many nodes at once."""
_SHARE_OF_TIME = 1 / 3
"""The rest of a request's time is left for Serf, in case the agent really hangs."""
_LONGEST_WAIT_S = 10.0
"""An agent that is silent for longer is considered hung, however long the timeout is."""


def is_large_cluster(members: Iterable[Node]) -> bool:
    return sum(node.status == MemberStatus.ALIVE for node in members) > FEW_NODES


def wait_until_s(silent_since_s: float, deadline_s: float) -> float:
    """Return when a request stops waiting for the agent.

    The wait counts from the start of the silence, so the waits of successive requests do not add up.
    """
    return silent_since_s + min(_SHARE_OF_TIME * (deadline_s - silent_since_s), _LONGEST_WAIT_S)

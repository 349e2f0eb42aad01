"""Rate-limits announcements that reach many nodes, through Serf's gossip or directly.

The recipients read the role themselves when notified, so only the latest announcement for each role is
needed.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from polity_cli.core.consensus.messages import Announce
from polity_cli.core.transport.announcements import Announcement
from polity_cli.system.clock import monotonic

_BURST = 10
"""After a quiet time, this many announcements are gossiped at once."""
_CLUSTER_INTERVAL_S = 0.1
"""Every node forwards every event, so all agents together keep to this interval."""
_LONGEST_INTERVAL_S = 0.5
"""However large the cluster is, a node's announcements should follow each other within a second."""
_MAX_ROLES = 1000


class _Unsent(NamedTuple):
    message: bytes
    term: int
    changes: int


class Gossip:
    """A rate-limited queue. `send` sends one announcement, and `agents` returns how many share the rate."""

    def __init__(self, send: Callable[[bytes], Awaitable[object]], agents: Callable[[], int]) -> None:
        self._send = send
        self._agents = agents
        self._unsent: dict[str, _Unsent] = {}
        self._has_unsent = asyncio.Event()

    def add(self, announcement: Announcement, message: bytes) -> None:
        """Queue `message`, the encoded `announcement`, replacing any older announcement for the same role."""
        term = announcement.tenure.term if isinstance(announcement, Announce) else announcement.epoch
        earlier = self._unsent.get(announcement.role, _Unsent(message, term, 0))
        latest = earlier if earlier.term > term else _Unsent(message, term, 0)
        self._unsent[announcement.role] = latest._replace(changes=earlier.changes + 1)
        if len(self._unsent) > _MAX_ROLES:
            del self._unsent[next(iter(self._unsent))]  # its readers find the change when they next poll
        self._has_unsent.set()

    async def run(self) -> None:
        budget_used_until_s = 0.0
        while True:
            await self._has_unsent.wait()
            # A role that changes all the time must not delay the single change of another role.
            role = min(self._unsent, key=lambda role: self._unsent[role].changes)
            message = self._unsent.pop(role).message
            if not self._unsent:
                self._has_unsent.clear()
            await self._send(message)
            interval_s = min(_CLUSTER_INTERVAL_S * self._agents(), _LONGEST_INTERVAL_S)
            budget_used_until_s = max(budget_used_until_s, monotonic()) + interval_s
            await asyncio.sleep(budget_used_until_s - (_BURST - 1) * interval_s - monotonic())

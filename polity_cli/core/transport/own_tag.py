"""Lets a long-running process check whether its node has the voter tag."""

import re
from math import inf

from polity_cli.core.transport.port import GOSSIP_TICK_S
from polity_cli.core.transport.serf_queries import VOTER_TAG
from polity_cli.serf.client import SerfClient
from polity_cli.system.clock import monotonic


class OwnTag:
    """Polls Serf for the tag, because the event for a new tag arrives seconds after the first query."""

    def __init__(self, namespace: str, node: str) -> None:
        self._namespace = namespace
        self._node = node
        self._is_set = False
        self._asked_s = -inf

    def is_set(self, serf: SerfClient) -> bool:
        """Return whether the tag is set, cached for at most one gossip tick. Raises SerfError."""
        if monotonic() >= self._asked_s + GOSSIP_TICK_S:
            own = serf.members_filtered(name=re.escape(self._node))
            self._is_set = any(member.tags.get(self._namespace) == VOTER_TAG for member in own)
            self._asked_s = monotonic()
        return self._is_set

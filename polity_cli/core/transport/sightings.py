"""Remembers which nodes an agent has heard from, and when they last won an election. It performs no I/O.

For about 40 seconds, Serf ignores a node that has returned with a new address. That node can reach the
voters and win elections, but nobody can reach it. Its greetings (`exchange/greetings.py`) are then the only
evidence that it is alive. Safety does not depend on them, so they are kept only in memory.
"""

from collections.abc import Mapping
from math import inf
from typing import NamedTuple

from polity_cli.core.config.duration import TAKE_OVER_TIMEOUT_S

WON = b"won an election"
"""The announcement with which a process tells its own agent about a win."""
LAST_WIN = "last win"
"""The topic that asks how long ago a `node` has won an election that shows it to be alive."""
CONTACTS = "contacts"
"""The topic that asks which of some `nodes` an agent can reach, and which it hears from."""

KEPT_S = 2 * TAKE_OVER_TIMEOUT_S
"""How long a sighting is kept. It must outlast an election that takes over."""
_HEARD_S = 12.0
"""A voter that Serf ignores repeats its greeting every 5 seconds, so this allows for losing one."""
_MEMBERS_VALID_S = 6.0
"""The agent reads Serf's members every 5 seconds. An older list means that Serf is down or hung."""


class _Sighting(NamedTuple):
    address: str
    heard_s: float
    won_s: float
    is_listed: bool
    """Whether Serf has shown the node as alive at this address since the greeting."""


class Sightings:
    """The latest greeting of each node. `addresses` has the nodes that Serf shows as alive or leaving."""

    def __init__(self) -> None:
        self.addresses: Mapping[str, str] = {}
        self._observed_s = -inf
        self._latest: dict[str, _Sighting] = {}

    def observe(self, addresses: Mapping[str, str], now_s: float) -> None:
        """Record Serf's members. If a node fails or leaves after its greeting, Serf's news is more recent."""
        self.addresses = addresses
        self._observed_s = now_s
        for node, sighting in list(self._latest.items()):
            is_listed = self.is_listed(node, sighting.address)
            if (sighting.is_listed and not is_listed) or now_s > sighting.heard_s + KEPT_S:
                del self._latest[node]
            else:
                self._latest[node] = sighting._replace(is_listed=is_listed)

    def is_listed(self, node: str, address: str) -> bool:
        """Return whether Serf shows a node as alive at this address, rather than at a former one."""
        return self.addresses.get(node) == address

    def record(self, node: str, address: str, won_s: float, now_s: float) -> None:
        """Record the greeting of a node that last won an election at `won_s`."""
        self._latest[node] = _Sighting(address, now_s, won_s, self.is_listed(node, address))

    def win_age_s(self, node: str, now_s: float) -> float:
        """Return the time since the node's last win, or infinity if it may have failed or left since."""
        sighting = self._latest.get(node)
        if sighting is None or (sighting.is_listed and now_s > self._observed_s + _MEMBERS_VALID_S):
            return inf
        return now_s - sighting.won_s

    def is_heard_despite_serf(self, node: str, now_s: float) -> bool:
        """Return whether a node that Serf ignores has greeted this one recently."""
        sighting = self._latest.get(node)
        return sighting is not None and not sighting.is_listed and now_s < sighting.heard_s + _HEARD_S

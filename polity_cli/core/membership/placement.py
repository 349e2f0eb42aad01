"""Chooses voters that are unlikely to fail together. This module has no clock and does no I/O.

A zone is *critical* if it has more voters than may fail, so that its loss ends the quorum. A node without a
zone is in none. Addresses break ties, because subnets usually follow zones. That is only a guess, so it never
causes a change.
"""

import socket
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from polity_cli.core.transport.port import Node

_ADDRESS_BITS = 128


class NodePosition(NamedTuple):
    """A node's zone, and its IP address as a number. The defaults mean that they are unknown."""

    zone: str = ""
    address: int = 0


def positions_of(members: Iterable[Node]) -> dict[str, NodePosition]:
    """Return the position of each of Serf's members."""
    return {node.name: NodePosition(node.zone, _address_number(node.host)) for node in members}


def _address_number(host: str) -> int:
    try:
        return int.from_bytes(socket.inet_pton(socket.AF_INET6 if ":" in host else socket.AF_INET, host))
    except OSError:
        return 0


class _Crowding(NamedTuple):
    """How likely a node is to fail together with the voters. The most important field comes first."""

    makes_zone_critical: bool
    lacks_zone: bool
    voters_in_zone: int
    critical_prefix: int
    """The length of the longest address prefix that covers this node and enough voters to end the quorum."""
    prefixes: list[int]
    """The length of the prefix that it shares with each voter, longest first."""
    address: int
    node: str


class VoterPlacement(NamedTuple):
    """Compares nodes for a voter list of which `may_fail` voters may fail."""

    positions: Mapping[str, NodePosition]
    may_fail: int

    def best_spare(self, spares: Collection[str], voters: Collection[str]) -> str:
        """Return the spare that is least likely to fail together with the voters."""
        return min(spares, key=lambda node: self._crowding(node, voters))

    def most_crowded(self, nodes: Collection[str], voters: Collection[str]) -> str:
        """Return the one of `nodes` that is most likely to fail together with the other voters."""
        return max(nodes, key=lambda node: self._crowding(node, voters))

    def critical_zones(self, voters: Collection[str]) -> dict[str, list[str]]:
        """Return the zones whose loss would end the quorum, each with its voters."""
        by_zone: dict[str, list[str]] = {}
        for node in sorted(voters):
            by_zone.setdefault(self._position(node).zone, []).append(node)
        return {zone: nodes for zone, nodes in by_zone.items() if zone and len(nodes) > self.may_fail}

    def spread(self, voters: set[str], movable: Collection[str], spares: Collection[str]) -> set[str]:
        """Return the voters after swaps that leave fewer critical zones, or else the same voters.

        No other zone becomes critical, so repeating this comes to an end. A spare without a zone is not
        used, because it may be in the critical one.
        """
        critical = self.critical_zones(voters)
        for nodes in critical.values():
            swapped = set(voters)
            for _ in range(len(nodes) - self.may_fail):
                outgoing = swapped.intersection(nodes, movable)
                incoming = [node for node in spares if node not in swapped and self._has_room(node, swapped)]
                if outgoing and incoming:
                    swapped.remove(self.most_crowded(outgoing, swapped))
                    swapped.add(self.best_spare(incoming, swapped))
            if len(self.critical_zones(swapped)) < len(critical):
                return swapped
        return voters

    def _has_room(self, spare: str, voters: Collection[str]) -> bool:
        crowding = self._crowding(spare, voters)
        return not crowding.lacks_zone and not crowding.makes_zone_critical

    def _crowding(self, node: str, voters: Collection[str]) -> _Crowding:
        zone, address = self._position(node)
        others = [self._position(voter) for voter in voters if voter != node]
        in_zone = sum(other.zone == zone for other in others) if zone else 0
        prefixes = sorted(
            (_ADDRESS_BITS - (address ^ other.address).bit_length() for other in others), reverse=True
        )
        return _Crowding(
            makes_zone_critical=bool(zone) and in_zone >= self.may_fail,
            lacks_zone=not zone,
            voters_in_zone=in_zone,
            critical_prefix=prefixes[self.may_fail - 1] if 0 < self.may_fail <= len(prefixes) else 0,
            prefixes=prefixes,
            address=address,
            node=node,
        )

    def _position(self, node: str) -> NodePosition:
        return self.positions.get(node) or NodePosition()

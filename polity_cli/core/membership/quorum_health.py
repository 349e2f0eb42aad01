"""Determines whether the voters can make decisions, and how many more of them may fail.

The status, the metrics, `GET /ready`, `polity voters` and `polity doctor` all report this result.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from polity_cli.core.consensus.voter_list import VoterList, VoterSet


class VoterSetHealth(NamedTuple):
    """A voter set, and the nodes of its voters that answer and can write."""

    voter_set: VoterSet
    working: frozenset[str]

    @property
    def margin(self) -> int:
        return len(self.working) - self.voter_set.q


class QuorumHealth(NamedTuple):
    """The health of each voter set. While the voters change, a decision needs the old and the new set."""

    sets: tuple[VoterSetHealth, ...]

    @property
    def weakest(self) -> VoterSetHealth:
        return min(self.sets, key=lambda health: health.margin)

    @property
    def margin(self) -> int:
        """How many more voters may fail. It is negative if the voters cannot make a decision."""
        return self.weakest.margin


def quorum_health(
    voter_list: VoterList, answers: Mapping[str, bytes], unwritable: Collection[str] = ()
) -> QuorumHealth:
    """Return the health of the quorum, given the voter ID with which each node has answered.

    An answer counts only from the voter's listed node. The `unwritable` nodes do not count either: they
    still answer reads, but cannot save a vote.
    """
    working = {
        entry
        for entry in voter_list.voters
        if answers.get(entry.node) == entry.voter and entry.node not in unwritable
    }
    return QuorumHealth(
        tuple(
            VoterSetHealth(voter_set, frozenset(entry.node for entry in voter_set.voters if entry in working))
            for voter_set in voter_list.voter_sets
        )
    )

"""Defines the voter list, which says who votes and which sets of voters are quorums.

One version of the list is a *record*, which is stable or joint. A stable record has one voter set. During a
membership change, a joint record has two: the old voter set and the new voter set. In a joint epoch every
decision needs a quorum of each voter set, and there is no fast round. An epoch number names one record of a
cluster. Stable records have odd epochs, and joint records have even epochs.

Voters are identified by their ids. The node names show an operator where a voter is, and distinguish a voter
from a copy of its disk on another node.
"""

from collections.abc import Collection
from typing import NamedTuple, override

from polity_cli.core.consensus.quorum import QuorumRule, classic_quorum, fast_quorum

MAX_VOTERS = 255
"""The most voters that an encoded record can have."""


class Enrolled(NamedTuple):
    """A voter: its id, and the name of its Serf node."""

    voter: bytes
    node: str


class VoterSet(NamedTuple):
    """A list of voters, sorted by id, and their quorum rule."""

    voters: tuple[Enrolled, ...]
    rule: QuorumRule

    @property
    def n(self) -> int:
        return len(self.voters)

    @property
    def q(self) -> int:
        """The size of a classic quorum. Raises BadInput if the rule is unsafe for this voter set."""
        return classic_quorum(self.n, self.rule)

    @property
    def may_fail(self) -> int:
        """The number of voters that may fail without losing the quorum.

        It is negative if the rule requires more voters than there are.
        """
        return self.n - self.rule(self.n)

    @property
    def f(self) -> int:
        """The size of a fast quorum."""
        return fast_quorum(self.n, self.q)

    def node_of(self, voter: bytes) -> str | None:
        for listed in self.voters:
            if listed.voter == voter:
                return listed.node
        return None

    @override
    def count(self, ids: Collection[bytes]) -> int:
        return sum([e.voter in ids for e in self.voters])


class VoterList(NamedTuple):
    """The version `epoch` of the voter list of the cluster with the ID `polity`.

    `voter_sets` has one voter set, or in a joint record the old and the new voter set.
    """

    polity: bytes
    epoch: int
    voter_sets: tuple[VoterSet, ...]

    @property
    def is_joint(self) -> bool:
        return len(self.voter_sets) > 1

    def joint_with(self, voter_set: VoterSet) -> VoterList:
        """Return the joint record that follows this stable record in a change to `voter_set`."""
        return VoterList(self.polity, self.epoch + 1, (self.current, voter_set))

    def completed(self) -> VoterList:
        """Return the only possible successor of this joint record, which has just the new voters."""
        return VoterList(self.polity, self.epoch + 1, self.voter_sets[1:])

    def is_followed_by(self, record: VoterList) -> bool:
        """Return whether `record` can be the next record. Stable and joint records alternate."""
        if self.is_joint:
            return record == self.completed()
        return record.is_joint and record == self.joint_with(record.voter_sets[-1])

    @property
    def current(self) -> VoterSet:
        """The only voter set, or the old one in a joint record. Its voters may still have fast votes."""
        return self.voter_sets[0]

    @property
    def voters(self) -> tuple[Enrolled, ...]:
        """The voters of all voter sets, each once, in order of node name."""
        everyone = {*voter_set.voters for voter_set in self.voter_sets}
        return tuple(sorted(everyone, key=lambda e: (e.node, e.voter)))

    @property
    def goal(self) -> VoterSet:
        """The only voter set, or in a joint record the new voter set."""
        return self.voter_sets[-1]

    @property
    def fast_quorum(self) -> int | None:
        """The size of a fast quorum; None in a joint record."""
        return None if self.is_joint else self.current.f

    def node_of(self, voter: bytes) -> str | None:
        """Return the node name of a voter, or None if the record does not list it."""
        for voter_set in self.voter_sets:
            if (node := voter_set.node_of(voter)) is not None:
                return node
        return None

    def is_quorum(self, ids: Collection[bytes], *, at_least: int = 0) -> bool:
        """Return whether `ids` include a classic quorum of each voter set.

        `at_least` raises the number of voters needed from each voter set, up to the size of that voter set.
        """
        for voter_set in self.voter_sets:
            needed = max(voter_set.q, min(at_least, voter_set.n))
            if voter_set.count(ids) < needed:
                return False
        return True

    def has_quorum_on(self, nodes: Collection[str]) -> bool:
        """Return whether the voters on `nodes` form a quorum, assuming that none has lost its ledger."""
        return self.is_quorum({entry.voter for entry in self.voters if entry.node in nodes})

    def is_fast_quorum(self, ids: Collection[bytes], *, at_least: int = 0) -> bool:
        """Return whether `ids` include a fast quorum. A joint record never has one."""
        return not self.is_joint and self.current.count(ids) >= max(
            self.current.f, min(at_least, self.current.n)
        )


def first_record(cluster_id: bytes, voters: Collection[Enrolled], rule: QuorumRule) -> VoterList:
    """Return the first record of a cluster.

    Raises BadInput if the rule is unsafe for this number of voters.
    """
    voter_set = VoterSet(tuple(sorted(voters)), rule)
    classic_quorum(voter_set.n, rule)
    return VoterList(cluster_id, 1, (voter_set,))

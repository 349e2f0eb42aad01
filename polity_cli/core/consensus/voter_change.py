"""Describes a requested membership change.

Another node may change the membership first. A `VoterChange` therefore lists the voters to add and the nodes
to remove, and is applied to whichever voter set is current at the time.
"""

from typing import NamedTuple

from polity_cli.core.consensus.quorum import QuorumRule, classic_quorum
from polity_cli.core.consensus.voter_list import Enrolled, VoterSet

MOST_VOTERS = 100
"""The maximum number of voters. Other nodes with the voter tag are added when a voter is removed."""


class VoterChange(NamedTuple):
    """The voters to add (`add`), the nodes to remove (`remove`), and optionally a new quorum rule.

    A new voter replaces the previous voter of its node. With `keeps_tolerance`, nodes are removed only as far
    as the cluster still tolerates the same number of failures, because they may return.
    """

    add: tuple[Enrolled, ...] = ()
    remove: frozenset[str] = frozenset()
    rule: QuorumRule | None = None
    keeps_tolerance: bool = False

    def applied_to(self, voter_set: VoterSet) -> VoterSet:
        """Return the voter set after the change. Raises BadInput if the quorum rule is unsafe for it."""
        replaced = {e.node for e in self.add}
        voters = {e for e in voter_set.voters if e.node not in replaced} | set(self.add)
        new = VoterSet(tuple(sorted(voters)), voter_set.rule if self.rule is None else self.rule)
        for node in sorted(self.remove - replaced):
            smaller = new._replace(voters=tuple(e for e in new.voters if e.node != node))
            if not self.keeps_tolerance or smaller.may_fail >= voter_set.may_fail:
                new = smaller
        classic_quorum(new.n, new.rule)
        return new


def can_remove_any(voter_set: VoterSet, nodes: frozenset[str]) -> bool:
    """Return whether one of these nodes can be removed without reducing the failure tolerance."""
    return VoterChange(remove=nodes, keeps_tolerance=True).applied_to(voter_set) != voter_set


def change_for(
    voter_set: VoterSet, *, answering: dict[str, bytes], gone: frozenset[str], most: int = MOST_VOTERS
) -> VoterChange:
    """Return the change that adds all voters that reply, and removes the nodes that are `gone`.

    `answering` maps each node to the voter ID in its reply. A node whose ID has changed has lost its ledger,
    so its new voter is added. If there would be more than `most` voters, the first nodes by name are added.
    """
    ids = list(answering.values())
    # Nodes that reply with the same id have copies of one ledger, and nothing shows which is the original.
    answering = {node: voter for node, voter in answering.items() if ids.count(voter) == 1}
    listed = {e.node: e.voter for e in voter_set.voters}
    remove = gone & frozenset(listed) - frozenset(answering)
    replaced = [node for node in answering if node in listed and listed[node] != answering[node]]
    room = most - len(listed) + len(remove)
    new = sorted(node for node in answering if node not in listed)[: max(0, room)]
    return VoterChange(tuple(Enrolled(answering[node], node) for node in sorted([*replaced, *new])), remove)

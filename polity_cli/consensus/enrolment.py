"""A requested change of the voters.

Other nodes may change the electorate first. So a `VoterChange` names the voters to add and the nodes to
remove, and is applied to whichever roll is current when the change is made.
"""

from typing import NamedTuple

from polity_cli.consensus.electorate import Enrolled, VoterSet
from polity_cli.consensus.quorum import QuorumRule, classic_quorum

MOST_VOTERS = 100
"""The maximum number of voters. Further members with the voter tag are enrolled when a voter is removed."""


class VoterChange(NamedTuple):
    """Voters to `enrol`, nodes to `strike` off the roll, and optionally a new quorum rule.

    A newly enrolled voter replaces the previous voter of its node. A wish that `keeps_tolerance` strikes off
    only so many nodes that as many voters may fail as before, because the nodes may return.
    """

    enrol: tuple[Enrolled, ...] = ()
    strike: frozenset[str] = frozenset()
    rule: QuorumRule | None = None
    keeps_tolerance: bool = False

    def applied_to(self, roll: VoterSet) -> VoterSet:
        """The roll after the change. Raises BadInput if the quorum rule is unsafe for the new roll."""
        replaced = {e.node for e in self.enrol}
        voters = {e for e in roll.voters if e.node not in replaced} | set(self.enrol)
        new = VoterSet(tuple(sorted(voters)), roll.rule if self.rule is None else self.rule)
        for node in sorted(self.strike - replaced):
            smaller = new._replace(voters=tuple(e for e in new.voters if e.node != node))
            if not self.keeps_tolerance or smaller.may_fail >= roll.may_fail:
                new = smaller
        classic_quorum(new.n, new.rule)
        return new


def can_spare_any(roll: VoterSet, nodes: frozenset[str]) -> bool:
    """Whether as many voters may fail without one of these nodes."""
    return VoterChange(strike=nodes, keeps_tolerance=True).applied_to(roll) != roll


def wish_of(
    roll: VoterSet, *, answering: dict[str, bytes], gone: frozenset[str], most: int = MOST_VOTERS
) -> VoterChange:
    """The change that enrols all voters that reply and strikes off the nodes that are `gone`.

    `answering` maps each node to the voter id in its reply. A node whose id differs from its enrolled id has
    lost its ledger, so its new voter is enrolled. If there would be more than `most` voters, the first nodes
    by name are enrolled.
    """
    ids = list(answering.values())
    # Nodes that reply with the same id have copies of one ledger, and nothing shows which is the original.
    answering = {node: voter for node, voter in answering.items() if ids.count(voter) == 1}
    enrolled = {e.node: e.voter for e in roll.voters}
    strike = gone & frozenset(enrolled) - frozenset(answering)
    replaced = [node for node in answering if node in enrolled and enrolled[node] != answering[node]]
    seats = most - len(enrolled) + len(strike)
    new = sorted(node for node in answering if node not in enrolled)[: max(0, seats)]
    return VoterChange(tuple(Enrolled(answering[node], node) for node in sorted([*replaced, *new])), strike)

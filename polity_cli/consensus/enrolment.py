"""A requested change of the voters.

Other nodes may change the electorate first. So a `Wish` names the voters to add and the nodes to remove, and
is applied to whichever roll is current when the change is made.
"""

from typing import NamedTuple

from polity_cli.consensus.electorate import Enrolled, Roll
from polity_cli.consensus.quorum import QuorumRule, classic_quorum

MOST_VOTERS = 100
"""The maximum number of voters. Further members with the voter tag are enrolled when a voter is removed."""


class Wish(NamedTuple):
    """Voters to `enrol`, nodes to `strike` off the roll, and optionally a new quorum rule.

    A newly enrolled voter replaces the previous voter of its node.
    """

    enrol: tuple[Enrolled, ...] = ()
    strike: frozenset[str] = frozenset()
    rule: QuorumRule | None = None

    def applied_to(self, roll: Roll) -> Roll:
        """The roll after the change. Raises BadInput if the quorum rule is unsafe for the new roll."""
        gone = self.strike | {e.node for e in self.enrol}
        voters = {e for e in roll.voters if e.node not in gone} | set(self.enrol)
        rule = roll.rule if self.rule is None else self.rule
        classic_quorum(len(voters), rule)
        return Roll(tuple(sorted(voters)), rule)


def wish_of(
    roll: Roll, *, answering: dict[str, bytes], gone: frozenset[str], most: int = MOST_VOTERS
) -> Wish:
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
    return Wish(tuple(Enrolled(answering[node], node) for node in sorted([*replaced, *new])), strike)

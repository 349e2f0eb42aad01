"""Decides how the voter list changes automatically. This module has no clock and does no I/O.

Permanent voters are servers that come back, so their rules protect how many *listed* voters may fail:

- A responding node with the voter tag is added, and replaces its old entry if it has lost its ledger.
- A node that has left Serf is removed after `leave_grace_s`, because a service restart looks the same. A
  failed node is removed only if `strike_failed_after_s` is set. Neither may reduce the fault tolerance.

The replaceable nodes of `polity agent --vote` often never come back, so their rules protect how many
*responding* voters may fail:

- They are added up to `max_voters`. The others are spares, and replace voters that are gone or leaving.
- Without a spare, the list shrinks, but not below three voters or to a list that needs every voter.
- A responding voter is removed only by `polity leave`, or once after an automatic bootstrap.

A drained node is neither added nor removed, unless it is leaving. It may be about to reboot, and other drains
rely on the current quorum size.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from math import inf
from typing import NamedTuple

from polity_cli.config.settings import FEWEST_VOTERS, ReconcileSettings
from polity_cli.consensus.electorate import Enrolled, VoterSet
from polity_cli.consensus.voter_change import VoterChange, change_for
from polity_cli.serf.member_status import MemberStatus

REPLACE_AFTER_S = 10.0
"""How long a replaceable voter may be absent before a spare replaces it.

It is long enough for Serf to restart, and short enough to finish before a deployment stops the next node.
"""


class Absence(NamedTuple):
    """Whether a node has left Serf or failed, and for how long Serf has shown that."""

    status: str
    seconds: float


class VoterFacts(NamedTuple):
    """What one node has observed about the voters, and about the nodes that could replace them."""

    voters: VoterSet
    responding: Mapping[str, bytes]
    """The voter ID of each node that responds and can write to its disk."""
    candidates: Sequence[str]
    """The live nodes that have the voter tag, in the order in which spares are chosen."""
    absent: Mapping[str, Absence]
    replaceable: frozenset[str] = frozenset()
    leaving: frozenset[str] = frozenset()
    drained: frozenset[str] = frozenset()
    may_trim: bool = False
    """Whether the list comes from an automatic bootstrap, and no older agent would undo a removal."""


def next_change(facts: VoterFacts, settings: ReconcileSettings) -> VoterChange | None:
    """Return the change that is due, or None. It is valid only for `facts.voters`.

    If a quorum of the current voters responds, so does a quorum of the new ones.
    """
    listed = nodes_of(facts.voters)
    leaving = sorted(facts.leaving & listed)
    available = _available_candidates(facts)
    spares = [
        Enrolled(voter, node) for node, voter in available.items() if node in facts.replaceable - listed
    ]
    if not settings.tend_every_s:  # `polity leave` works even if automatic changes are disabled
        voters, _ = _swap(facts.voters, leaving, spares)
        return _difference(facts.voters, _remove_leaving(voters, leaving, [], facts))

    gone = _voters_gone_for(0.0, facts, settings)
    due = _voters_gone_for(REPLACE_AFTER_S, facts, settings)
    overdue = _voters_gone_for(settings.leave_grace_s, facts, settings)
    expired = _expired_permanent(facts, settings)

    others = {node: voter for node, voter in available.items() if Enrolled(voter, node) not in spares}
    voters = _with_voters(
        facts.voters, change_for(facts.voters, answering=others, gone=frozenset(expired)).add
    )
    # A spare that is added anyway replaces a missing voter at once, so that the quorum does not grow.
    missing = [*gone, *_unresponsive_voters(facts, settings)] if voters.n < settings.max_voters else due
    voters, spares = _swap(voters, [*missing, *leaving, *expired], spares)
    voters = _with_voters(voters, spares[: max(0, settings.max_voters - voters.n)])

    voters = _remove_permanent(voters, expired, facts.voters.may_fail)
    voters = _remove_leaving(voters, leaving, gone, facts)
    voters = _remove_dead(voters, overdue)
    # Removing one voter of an even number loses no quorum: any three of four include two of the other three.
    # Removing more does, and a site that is shutting down in stages might then not start again.
    voters = _remove_dead(voters, [node for node in due if node in nodes_of(voters)][:1])
    if facts.may_trim:
        voters = _trim(voters, facts, settings.max_voters)
    return _difference(facts.voters, voters)


def nodes_of(voters: VoterSet) -> set[str]:
    return {entry.node for entry in voters.voters}


def failures_tolerated(voters: VoterSet, responding: Mapping[str, bytes]) -> int:
    """Return how many of the responding voters may fail. The result is negative without a quorum."""
    return sum(responding.get(entry.node) == entry.voter for entry in voters.voters) - voters.q


def can_shrink(voters: VoterSet) -> bool:
    """Return whether the list is long enough for a replaceable voter to be removed without a successor."""
    remaining = voters.n - 1
    return remaining >= FEWEST_VOTERS and voters.rule(remaining) < remaining


def _available_candidates(facts: VoterFacts) -> dict[str, bytes]:
    """Return the candidates that may get a vote now. That excludes any node with a copied ledger."""
    ids = list(facts.responding.values())
    excluded = facts.leaving | (facts.drained - nodes_of(facts.voters))
    available = {}
    for node in facts.candidates:
        voter = facts.responding.get(node)
        if voter is None or node in excluded:
            continue
        if ids.count(voter) == 1 and facts.voters.node_of(voter) in (None, node):
            available[node] = voter
    return available


def _voters_gone_for(default_s: float, facts: VoterFacts, settings: ReconcileSettings) -> list[str]:
    """Return the replaceable voters that have been gone for `default_s`, or for an explicitly set time."""
    result = []
    for node, absence in _absent_voters(facts):
        key = "leave_grace_s" if absence.status == MemberStatus.LEFT else "strike_failed_after_s"
        limit_s = _grace_s(absence, settings) if key in settings.explicit else default_s
        if node in facts.replaceable and node not in facts.responding and absence.seconds >= limit_s:
            result.append(node)
    return result


def _unresponsive_voters(facts: VoterFacts, settings: ReconcileSettings) -> list[str]:
    """Return the replaceable voters that do not respond. In a fast deployment, Serf notices too late."""
    if settings.explicit:
        return []
    return sorted((nodes_of(facts.voters) & facts.replaceable) - facts.drained - facts.responding.keys())


def _expired_permanent(facts: VoterFacts, settings: ReconcileSettings) -> list[str]:
    return sorted(
        node
        for node, absence in _absent_voters(facts)
        if node not in facts.replaceable and absence.seconds >= _grace_s(absence, settings)
    )


def _absent_voters(facts: VoterFacts) -> list[tuple[str, Absence]]:
    """Return the absent voters that are not drained, starting with the longest absence."""
    nodes = (nodes_of(facts.voters) & facts.absent.keys()) - facts.drained
    ordered = sorted(nodes, key=lambda node: (-facts.absent[node].seconds, node))
    return [(node, facts.absent[node]) for node in ordered]


def _grace_s(absence: Absence, settings: ReconcileSettings) -> float:
    if absence.status == MemberStatus.LEFT:
        return settings.leave_grace_s
    return inf if settings.strike_failed_after_s is None else settings.strike_failed_after_s


def _swap(voters: VoterSet, nodes: Iterable[str], spares: list[Enrolled]) -> tuple[VoterSet, list[Enrolled]]:
    """Replace as many of the nodes as there are spares. Returns the new list and the unused spares."""
    replaced = list(dict.fromkeys(nodes))[: len(spares)]
    return _with_voters(_without_nodes(voters, replaced), spares[: len(replaced)]), spares[len(replaced) :]


def _remove_permanent(voters: VoterSet, nodes: Iterable[str], may_fail: int) -> VoterSet:
    for node in nodes:
        smaller = _without_nodes(voters, [node])
        if smaller.may_fail >= may_fail:
            voters = smaller
    return voters


def _remove_leaving(voters: VoterSet, leaving: Iterable[str], dead: list[str], facts: VoterFacts) -> VoterSet:
    """Remove the leaving voters that the quorum can do without, if necessary together with dead ones."""
    may_reboot = facts.drained - facts.leaving
    staying = {node: voter for node, voter in facts.responding.items() if node not in may_reboot}
    for node in leaving:
        if node in nodes_of(voters) and can_shrink(voters):
            smaller = _remove_dead(_without_nodes(voters, [node]), dead)
            if failures_tolerated(smaller, staying) >= 0:
                voters = smaller
    return voters


def _remove_dead(voters: VoterSet, dead: Iterable[str]) -> VoterSet:
    """Remove dead voters as far as that lowers the quorum. The others stay, because they may return."""
    smaller = voters
    for node in dead:
        if can_shrink(smaller):
            smaller = _without_nodes(smaller, [node])
            if smaller.q < voters.q:
                voters = smaller
    return voters


def _trim(voters: VoterSet, facts: VoterFacts, max_voters: int) -> VoterSet:
    removable = sorted((nodes_of(voters) & facts.replaceable) - facts.drained, reverse=True)
    for node in sorted(removable, key=lambda node: node in facts.responding):
        if voters.n > max_voters and can_shrink(voters):
            smaller = _without_nodes(voters, [node])
            if node not in facts.responding or failures_tolerated(smaller, facts.responding) > 0:
                voters = smaller
    return voters


def _with_voters(voters: VoterSet, new: Collection[Enrolled]) -> VoterSet:
    kept = _without_nodes(voters, [entry.node for entry in new]).voters
    return voters._replace(voters=tuple(sorted([*kept, *new])))


def _without_nodes(voters: VoterSet, nodes: Collection[str]) -> VoterSet:
    return voters._replace(voters=tuple(entry for entry in voters.voters if entry.node not in nodes))


def _difference(old: VoterSet, new: VoterSet) -> VoterChange | None:
    if new == old:
        return None
    added = tuple(entry for entry in new.voters if entry not in old.voters)
    return VoterChange(added, frozenset(nodes_of(old) - nodes_of(new)))

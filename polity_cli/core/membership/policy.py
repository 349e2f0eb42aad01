"""Decides how the voter list changes automatically. This module has no clock and does no I/O.

Permanent voters are servers that come back, so their rules protect how many *listed* voters may fail:

- A responding node with the voter tag is added, and replaces its old entry if it has lost its ledger.
- A node that has left Serf is removed after `leave_grace_s`, because a service restart looks the same. A
  failed node is removed only if `strike_failed_after_s` is set. Neither may reduce the fault tolerance.

The replaceable nodes of `polity agent --vote` often never come back, so their rules protect how many
*responding* voters may fail:

- They are added up to `max_voters`. The others are spares, and replace voters that are gone or leaving.
- Without a spare, the list shrinks, but not below three voters or to a list that needs every voter.
- A voter that is alive but unable to vote (`voter_health.py`) is only ever swapped. Its machine still exists,
  so it may well be repaired.
- Two voters are worse than one, because both are needed. So a single voter waits for two spares, and where
  the quorum rule allows it, the last resort of `polity leave` is to return to a single voter.
- A responding voter is removed only by `polity leave`, once after an automatic bootstrap, or in a swap that
  lets the quorum survive the loss of its zone (`placement.py`).

A drained node is neither added nor removed, unless it is leaving. It may be about to reboot, and other drains
rely on the current quorum size. But a replaceable voter may have been terminated while it was drained, so
once it is gone, its drain protects it only for a while.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from math import inf
from typing import NamedTuple

from polity_cli.core.config.settings import FEWEST_VOTERS, ReconcileSettings
from polity_cli.core.consensus.voter_change import VoterChange, change_for
from polity_cli.core.consensus.voter_list import Enrolled, VoterSet
from polity_cli.core.membership.placement import NodePosition, VoterPlacement
from polity_cli.serf.member_status import MemberStatus

REPLACE_AFTER_S = 10.0
"""How long a replaceable voter may be absent before a spare replaces it.

It is long enough for Serf to restart, and short enough to finish before a deployment stops the next node.
"""
DRAINED_GRACE_S = 900.0
"""How long a drained replaceable voter may be absent if the quorum is not at risk. It allows for a reboot."""
ROLLING_REBOOT = "rolling-reboot"
"""The reason of a drain whose node keeps its vote, because the sample `polity-reboot` waits for that vote."""
STEADY_AFTER_S = 60.0
"""How long a spare must have been back before it replaces a healthy voter.

Otherwise a zone with an unreliable network would win and lose its votes over and over.
"""
UNABLE_GRACE_S = 120.0
"""How long a live replaceable voter may be unable to vote. It allows for cron to restart its agent."""
PROBATION_S = 900.0
"""How long a node that was replaced for being unable to vote must work before it replaces a healthy voter.

A disk that is nearly full, or a machine that is short of memory, tends to fail again.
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
    """The live nodes that have the voter tag."""
    absent: Mapping[str, Absence]
    replaceable: frozenset[str] = frozenset()
    leaving: frozenset[str] = frozenset()
    drained: frozenset[str] = frozenset()
    rebooting: frozenset[str] = frozenset()
    """The drained voters with the reason ROLLING_REBOOT."""
    may_trim: bool = False
    """Whether the list comes from an automatic bootstrap."""
    may_shrink_to_one: bool = False
    """Whether `polity leave` has stopped waiting for a spare."""
    positions: Mapping[str, NodePosition] = frozendict()
    returned: Mapping[str, float] = frozendict()
    """The nodes that were absent recently, and for how many seconds each has been back."""
    unreported: frozenset[str] = frozenset()
    """The candidates whose agents sent no report. They may still respond through Serf, but are tried last."""
    unable: Mapping[str, float] = frozendict()
    """The live voters that are unable to vote, and for how many seconds each has been."""
    heard: frozenset[str] = frozenset()
    """The voters that this node cannot reach, but another voter can."""
    on_probation: frozenset[str] = frozenset()
    """The nodes that were replaced for being unable to vote, and have not worked for PROBATION_S since."""


def next_change(facts: VoterFacts, settings: ReconcileSettings) -> VoterChange | None:
    """Return the change that is due, or None. It is valid only for `facts.voters`.

    If a quorum of the current voters responds, so does a quorum of the new ones.
    """
    facts = facts._replace(drained=facts.drained - _lapsed_drains(facts))
    available = _available_candidates(facts)
    unlisted = facts.replaceable - nodes_of(facts.voters)
    spares = {node: voter for node, voter in available.items() if node in unlisted}
    leaving = sorted(facts.leaving & nodes_of(facts.voters))
    if settings.tend_every_s:
        voters = _follow_members(facts, settings, available, spares, leaving)
        if voters == facts.voters and not leaving:
            voters = _spread_over_zones(facts, spares)
    else:  # `polity leave` works even if automatic changes are disabled
        voters = _use_spares(facts.voters, leaving, spares, facts, grow_to=0)
        voters = _remove_leaving(voters, leaving, [], facts)
    if facts.may_shrink_to_one and nodes_of(voters).intersection(leaving) and not can_shrink(voters):
        voters = _shrink_to_one(voters, facts)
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


def size_with_spares(size: int, spares: int, max_voters: int) -> int:
    """Return the size to which a list of `size` voters grows if there are this many spares."""
    grown = min(size + spares, max_voters)
    return max(size, grown) if grown >= FEWEST_VOTERS else size


def _follow_members(
    facts: VoterFacts,
    settings: ReconcileSettings,
    available: Mapping[str, bytes],
    spares: Mapping[str, bytes],
    leaving: list[str],
) -> VoterSet:
    """Return the list with the nodes that have joined, and without those that are gone or leaving."""
    gone = _voters_gone_for(0.0, facts, settings)
    due = _voters_gone_for(REPLACE_AFTER_S, facts, settings)
    overdue = _voters_gone_for(settings.leave_grace_s, facts, settings)
    expired = _expired_permanent(facts, settings)

    others = {node: voter for node, voter in available.items() if node not in spares}
    voters = _with_voters(
        facts.voters, change_for(facts.voters, answering=others, gone=frozenset(expired)).add
    )
    # A spare that is added anyway replaces a missing voter at once, so that the quorum does not grow.
    missing = [*gone, *_unresponsive_voters(facts, settings)] if voters.n < settings.max_voters else due
    outgoing = [*missing, *leaving, *expired, *_unable_voters(facts, settings)]
    voters = _use_spares(voters, outgoing, spares, facts, grow_to=settings.max_voters)

    voters = _remove_permanent(voters, expired, facts.voters.may_fail)
    voters = _remove_leaving(voters, leaving, gone, facts)
    voters = _remove_dead(voters, overdue)
    # Removing one voter of an even number loses no quorum: any three of four include two of the other three.
    # Removing more does, and a site that is shutting down in stages might then not start again.
    voters = _remove_dead(voters, [node for node in due if node in nodes_of(voters)][:1])
    if facts.may_trim:
        voters = _trim(voters, facts, settings.max_voters)
    return voters


def _lapsed_drains(facts: VoterFacts) -> set[str]:
    """Return the drained voters that have been gone for so long that the ordinary rules apply to them."""
    is_at_risk = failures_tolerated(facts.voters, facts.responding) <= 0
    limit_s = REPLACE_AFTER_S if is_at_risk else DRAINED_GRACE_S
    drained = (nodes_of(facts.voters) & facts.replaceable & facts.drained) - facts.rebooting
    gone = (drained & facts.absent.keys()) - facts.responding.keys()
    return {node for node in gone if facts.absent[node].seconds >= limit_s}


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


def _unable_voters(facts: VoterFacts, settings: ReconcileSettings) -> list[str]:
    """Return the replaceable voters that Serf shows as alive, but that have not worked for too long."""
    grace_s = UNABLE_GRACE_S
    if "strike_failed_after_s" in settings.explicit:  # a live voter must not go sooner than a failed one
        grace_s = max(grace_s, settings.strike_failed_after_s or inf)
    suspects = nodes_of(facts.voters) & facts.replaceable & facts.unable.keys()
    silent = suspects.difference(facts.drained, facts.absent, facts.responding, facts.heard)
    return sorted(node for node in silent if facts.unable[node] >= grace_s)


def _expired_permanent(facts: VoterFacts, settings: ReconcileSettings) -> list[str]:
    """Return the permanent voters that are gone for too long. One that responds is only failed in Serf."""
    return sorted(
        node
        for node, absence in _absent_voters(facts)
        if node not in facts.replaceable
        and node not in facts.responding
        and absence.seconds >= _grace_s(absence, settings)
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


def _use_spares(
    voters: VoterSet, nodes: Iterable[str], spares: Mapping[str, bytes], facts: VoterFacts, *, grow_to: int
) -> VoterSet:
    """Replace as many of the nodes as there are spares, and add the other spares up to `grow_to` voters."""
    replaced = list(dict.fromkeys(nodes))[: len(spares)]
    size = size_with_spares(voters.n, len(spares) - len(replaced), grow_to)
    placement = VoterPlacement(facts.positions, size - voters.rule(size))
    voters = _without_nodes(voters, replaced)
    while voters.n < size:
        unused = spares.keys() - nodes_of(voters)
        reliable = unused - facts.unreported - facts.on_probation
        node = placement.best_spare(reliable or unused, nodes_of(voters))
        voters = _with_voters(voters, [Enrolled(spares[node], node)])
    return voters


def _spread_over_zones(facts: VoterFacts, spares: Mapping[str, bytes]) -> VoterSet:
    """Move votes out of a zone whose loss would end the quorum, but only while every voter is healthy."""
    voters = facts.voters
    listed = nodes_of(voters)
    if failures_tolerated(voters, facts.responding) < voters.may_fail or listed & facts.absent.keys():
        return voters
    movable = (listed & facts.replaceable) - facts.drained
    reliable = spares.keys() - facts.on_probation
    steady = [node for node in reliable if facts.returned.get(node, inf) >= STEADY_AFTER_S]
    spread = VoterPlacement(facts.positions, voters.may_fail).spread(listed, movable, steady)
    added = [Enrolled(spares[node], node) for node in spread - listed]
    return _with_voters(_without_nodes(voters, listed - spread), added)


def _shrink_to_one(voters: VoterSet, facts: VoterFacts) -> VoterSet:
    """Keep a single responding voter, if the quorum rule allows that and all the others may be removed."""
    staying = nodes_of(voters) - facts.leaving
    protected = (staying - facts.replaceable) | (staying & facts.rebooting)
    able = [
        entry
        for entry in voters.voters
        if entry.node in (protected or staying) and facts.responding.get(entry.node) == entry.voter
    ]
    if voters.rule.min_votes > 1 or len(protected) > 1 or not able:
        return voters
    return voters._replace(voters=(min(able, key=lambda entry: (entry.node in facts.drained, entry.node)),))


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
    placement = VoterPlacement(facts.positions, max_voters - voters.rule(max_voters))
    removable = (nodes_of(voters) & facts.replaceable) - facts.drained
    while removable and voters.n > max_voters and can_shrink(voters):
        node = placement.most_crowded(removable - facts.responding.keys() or removable, nodes_of(voters))
        removable.remove(node)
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

"""Contains the rules by which the survivors of a cluster agree on one rescue, and then follow it.

They apply only if all listed voters are replaceable. `rescue.py` computes the new cluster's registers.

A rescue has three steps. It *reserves* every survivor that answers, *announces* the new cluster to all of
them, and then rewrites its own ledger, provided that its own node is still reserved for it. A survivor saves
both before it replies. Its reservation expires, but the announcement stays.

Suppose that two rescues have a survivor in common, and both get past the second step. The later one has then
seen the earlier announcement, because it starts again if a survivor has changed since its survey. So:

- If the earlier rescue's node answers, that rescue has either created its cluster, which has a quorum, or has
  lost the reservation of its own node, and cannot complete.
- If Serf shows that node alive but it is silent, the later rescue waits.
- Otherwise that node counts as lost, like the old voters. Its cluster may have existed for a moment, so the
  later rescue succeeds that cluster too, with higher terms.

No clock matters for this argument. Two rescues without a common survivor create two clusters.
"""

from collections.abc import Collection, Iterable, Mapping
from enum import Enum
from typing import NamedTuple

from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.rescue import RESCUE_RULE
from polity_cli.core.consensus.term_floor import floor_of
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet

_KEPT_RESCUES = 16
_KEPT_PREDECESSORS = 64
_ENOUGH_VOTERS = 3
"""With fewer voters, no quorum rule tolerates a failure."""


class AnnouncedRescue(NamedTuple):
    """States that a rescue on the node `rescuer` creates, or has created, the cluster `polity`."""

    polity: bytes
    predecessors: tuple[bytes, ...]
    """The clusters that it replaces, directly or through earlier rescues."""
    rescuer: str
    rule: QuorumRule | None = None
    """The old quorum rule, until it has been restored."""
    is_stand_in: bool = False
    """Whether the rescuer is a non-voter that has yet to give up its vote."""

    @property
    def is_complete(self) -> bool:
        return self.rule is None and not self.is_stand_in


class RescueNotes(NamedTuple):
    """What a node stores about rescues. `attempt` is the rescue that has reserved it, which runs on `by`."""

    attempt: bytes = b""
    by: str = ""
    rescues: tuple[AnnouncedRescue, ...] = ()

    def rescue_of(self, cluster_id: bytes) -> AnnouncedRescue | None:
        return next((each for each in self.rescues if each.polity == cluster_id), None)


def reserve(notes: RescueNotes, attempt: bytes, by: str) -> RescueNotes:
    return notes if notes.attempt else notes._replace(attempt=attempt, by=by)


def release(notes: RescueNotes, attempt: bytes) -> RescueNotes:
    return notes._replace(attempt=b"", by="") if notes.attempt == attempt else notes


def announce(notes: RescueNotes, attempt: bytes, rescue: AnnouncedRescue) -> RescueNotes:
    return learn(notes, rescue) if notes.attempt == attempt else notes


def learn(notes: RescueNotes, rescue: AnnouncedRescue) -> RescueNotes:
    """Add a rescue. A step that either copy shows as done stays done."""
    if known := notes.rescue_of(rescue.polity):
        rescue = known._replace(
            rule=None if rescue.rule is None else known.rule,
            is_stand_in=known.is_stand_in and rescue.is_stand_in,
        )
    others = [each for each in notes.rescues if each.polity != rescue.polity]
    by_floor = sorted([*others, rescue], key=lambda each: (floor_of(each.polity), each.polity))
    return notes._replace(rescues=tuple(by_floor[-_KEPT_RESCUES:]))


def has_agreed(surveyed: RescueNotes, now: RescueNotes, attempt: bytes, rescue: AnnouncedRescue) -> bool:
    """Return whether a survivor has saved this announcement, and no other one since the survey."""
    new = {each.polity for each in now.rescues} - {each.polity for each in surveyed.rescues}
    return now.attempt == attempt and new == {rescue.polity}


class Survivor(NamedTuple):
    """A node that answers. `notes` is None if it cannot take part, as with a hook."""

    voter: bytes
    voter_list: VoterList | None
    notes: RescueNotes | None = None
    has_quorum: bool = False
    has_work: bool = False
    has_pin: bool = False
    held_roles: tuple[str, ...] = ()

    @property
    def polity(self) -> bytes:
        return self.voter_list.polity if self.voter_list else NO_POLITY


class Census(NamedTuple):
    """The result of a survey. `silent` are the other nodes that Serf shows as alive.

    `rolled_back` are the voters on live nodes whose ledgers were rolled back. They can never vote again.
    """

    survivors: Mapping[str, Survivor]
    silent: frozenset[str] = frozenset()
    replaceable: frozenset[str] = frozenset()
    rolled_back: frozenset[Enrolled] = frozenset()

    @property
    def clusters(self) -> dict[bytes, VoterList]:
        """The newest voter list of each cluster that a survivor belongs to."""
        lists = [each.voter_list for each in self.survivors.values() if each.voter_list]
        return {each.polity: each for each in sorted(lists, key=lambda each: each.epoch)}

    @property
    def rescues(self) -> dict[bytes, AnnouncedRescue]:
        """The rescues that the survivors know, by the ID of the new cluster."""
        merged = RescueNotes()
        for survivor in self.survivors.values():
            for rescue in survivor.notes.rescues if survivor.notes else ():
                merged = learn(merged, rescue)
        return {each.polity: each for each in merged.rescues}

    def responding(self, voter_list: VoterList) -> set[bytes]:
        answers = {Enrolled(each.voter, node) for node, each in self.survivors.items()}
        return {entry.voter for entry in answers.intersection(voter_list.voters) - self.rolled_back}

    def has_quorum(self, cluster_id: bytes) -> bool:
        """Return whether a quorum of this cluster has answered, or a survivor hears from one."""
        voter_list = self.clusters[cluster_id]
        is_reported = any(each.has_quorum for each in self.survivors.values() if each.polity == cluster_id)
        return is_reported or voter_list.is_quorum(self.responding(voter_list))

    def decisive_silent_voters(self, cluster_id: bytes) -> list[str]:
        """Return the silent voters of a cluster if they would complete a quorum. They may only be slow."""
        voter_list = self.clusters[cluster_id]
        intact = set(voter_list.voters) - self.rolled_back
        silent = {entry.voter: entry.node for entry in intact if entry.node in self.silent}
        is_decisive = voter_list.is_quorum(self.responding(voter_list) | silent.keys())
        return sorted(silent.values()) if is_decisive else []

    def decisive_rollbacks(self, voter_list: VoterList) -> list[str]:
        """Return the rolled-back voters if the live nodes would be a quorum with them."""
        rolled_back = self.rolled_back.intersection(voter_list.voters)
        others = {
            entry.voter for entry in voter_list.voters if entry in rolled_back or entry.node in self.silent
        }
        is_decisive = voter_list.is_quorum(self.responding(voter_list) | others)
        return sorted(entry.node for entry in rolled_back) if is_decisive else []

    def permanent_voters(self, voter_list: VoterList) -> list[str]:
        """Return the listed voters that are not known to be replaceable."""
        rescue = self.rescues.get(voter_list.polity)
        stand_ins = {rescue.rescuer} if rescue and rescue.is_stand_in else set()
        return sorted({entry.node for entry in voter_list.voters} - self.replaceable - stand_ins)


def main_cluster(census: Census, node: str) -> VoterList | None:
    """Return the voter list that a rescue on `node` continues: its own, unless that has a successor."""
    clusters = census.clusters
    own = census.survivors[node].polity
    if own == NO_POLITY:
        candidates = list(clusters)
    else:
        candidates = [own, *(each.polity for each in _successors(census, own))]
    return clusters[max(candidates, key=floor_of)] if candidates else None


def awaited_nodes(census: Census) -> list[str]:
    """Return the silent nodes that must answer, or fail, before a rescue can start."""
    known = _with_predecessors(census.clusters, census.rescues)
    rescuers = {each.rescuer for each in census.rescues.values() if each.polity not in known}
    voters = {*census.decisive_silent_voters(cluster_id) for cluster_id in census.clusters}
    return sorted(voters | (rescuers & census.silent))


def replaced_clusters(census: Census) -> list[bytes]:
    """Return the clusters that a rescue replaces. Leaving one out would strand its nodes."""
    return [
        cluster_id for cluster_id, voters in census.clusters.items() if not census.permanent_voters(voters)
    ]


def highest_floor(census: Census) -> int:
    """Return the highest floor of any cluster that exists, or that was announced and so may have existed."""
    return max(map(floor_of, [*census.clusters, *census.rescues]))


def new_rescue(census: Census, node: str, cluster_id: bytes, *, is_stand_in: bool) -> AnnouncedRescue:
    """Return what a rescue on `node` announces."""
    rescues = census.rescues
    replaced = replaced_clusters(census)
    lineage = set(_with_predecessors(replaced, rescues))
    lost = [
        each.polity
        for each in rescues.values()
        if each.polity not in census.clusters and lineage.intersection(each.predecessors)
    ]
    predecessors = _with_predecessors([*replaced, *lost], rescues)[:_KEPT_PREDECESSORS]

    old = main_cluster(census, node)
    assert old is not None
    rule: QuorumRule | None = old.goal.rule
    if rule == RESCUE_RULE:
        rule = rescues[old.polity].rule if old.polity in rescues else None
    return AnnouncedRescue(cluster_id, tuple(predecessors), node, rule, is_stand_in)


class ReasonToStay(Enum):
    """Why a node does not follow the successor of its cluster."""

    TWO_SUCCESSORS = "two separate rescues have each created a cluster"
    OLD_QUORUM = "its own cluster may still have a quorum"
    NO_NEW_QUORUM = "the rescued cluster has no quorum"
    PIN = "a service is pinned to it"
    WORK = "a job or service is still running on it"


def successor_to_follow(census: Census, node: str) -> AnnouncedRescue | ReasonToStay | None:
    """Return the cluster that `node` must join, or why it must not. None means that there is no successor."""
    me = census.survivors[node]
    successors = current_successors(census, me.polity)
    if not successors:
        return None
    if len(successors) > 1:
        return ReasonToStay.TWO_SUCCESSORS
    if census.has_quorum(me.polity) or census.decisive_silent_voters(me.polity):
        return ReasonToStay.OLD_QUORUM
    if not census.has_quorum(successors[0].polity):
        return ReasonToStay.NO_NEW_QUORUM  # the next rescue needs this node's registers
    if me.has_pin:
        return ReasonToStay.PIN
    if me.has_work:
        return ReasonToStay.WORK
    return successors[0]


def current_successors(census: Census, cluster_id: bytes) -> list[AnnouncedRescue]:
    """Return the successors of a cluster, except those that have lost their quorum and been replaced too."""
    successors = _successors(census, cluster_id)
    replaced = {*each.predecessors for each in successors}
    return [each for each in successors if each.polity not in replaced or census.has_quorum(each.polity)]


def remaining_steps(rescue: AnnouncedRescue, voters: VoterSet) -> AnnouncedRescue:
    """Drop the steps that a voter list shows as done, so that they never undo an operator's later change."""
    is_listed = any(entry.node == rescue.rescuer for entry in voters.voters)
    return rescue._replace(
        rule=rescue.rule if voters.rule == RESCUE_RULE else None,
        is_stand_in=rescue.is_stand_in and is_listed,
    )


def restored(
    rescue: AnnouncedRescue, voters: VoterSet, responding: Collection[bytes], *, has_spare: bool
) -> VoterSet:
    """Return the voter list with the old rule and without a stand-in, as far as there are enough voters."""
    with_rule = voters._replace(rule=rescue.rule or voters.rule)
    if not _is_workable(with_rule, responding, _ENOUGH_VOTERS):
        return voters
    others = tuple(entry for entry in voters.voters if entry.node != rescue.rescuer)
    smaller = with_rule._replace(voters=others)
    # If the list is full, a spare is added only after the stand-in has made room.
    fewest = _ENOUGH_VOTERS - 1 if has_spare else _ENOUGH_VOTERS
    return smaller if rescue.is_stand_in and _is_workable(smaller, responding, fewest) else with_rule


def _is_workable(voters: VoterSet, responding: Collection[bytes], fewest: int) -> bool:
    needed = voters.rule(voters.n)
    return 2 * needed > voters.n and voters.count(responding) >= max(needed, fewest)


def _successors(census: Census, cluster_id: bytes) -> list[AnnouncedRescue]:
    """Return the successors that a survivor belongs to. An announced cluster may never have been created."""
    clusters = census.clusters
    existing = [each for each in census.rescues.values() if each.polity in clusters]
    return [each for each in existing if cluster_id in each.predecessors]


def _with_predecessors(clusters: Iterable[bytes], rescues: Mapping[bytes, AnnouncedRescue]) -> list[bytes]:
    result = list(clusters)
    result += [*rescues[cluster_id].predecessors for cluster_id in result if cluster_id in rescues]
    return list(dict.fromkeys(result))

"""Limits whom a node asks in a large `--vote` group, so that its connections do not grow with the group.

A *newcomer* is a replaceable node whose tag shows no cluster. Tags can be out of date, so they only select
the nodes to ask. A bootstrap still needs every tagged node, the voters still send their messages to every
newcomer, and any sign of a second cluster makes a node ask all others.
"""

from collections.abc import Collection, Sequence
from enum import Enum, auto

from polity_cli.core.client.agent_records import SendToAgents, first_pages, whole_record
from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.client.cluster_choice import may_be_from_stale_node
from polity_cli.core.client.first_list import SMALL_GROUP
from polity_cli.core.consensus.messages import NO_POLITY, Page
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import ANSWER_S, LEAVING, Node
from polity_cli.core.transport.spares import NO_CLUSTER, has_live_quorum
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline

_SAMPLE = 3
"""How many replaceable nodes are asked for the voter list. Two answers are enough, so one node may hang."""
_SAMPLE_TIMEOUT_S = 2 * ANSWER_S
"""Agents that start together are slow, and asking all of them instead would make them slower."""


class NoList(Enum):
    """Why a sample of the nodes has not provided a voter list."""

    NOT_BOOTSTRAPPED = auto()
    ASK_ALL = auto()


def is_large_group(members: Collection[Node]) -> bool:
    return sum(node.is_live_voter and bool(node.auto) for node in members) > SMALL_GROUP


def may_become_large(members: Collection[Node]) -> bool:
    """Like `is_large_group`, but also count the nodes whose tags may arrive at any moment."""
    alive = [node for node in members if node.status == MemberStatus.ALIVE]
    return len(alive) > SMALL_GROUP and any(node.auto for node in alive)


def awaits_cluster(node: Node) -> bool:
    """Return whether this is a newcomer with --expect, even one that has begun to leave.

    That option's tag is deleted in a cluster, whereas NO_CLUSTER stays if the cluster's label does not fit.
    """
    return node.is_live_voter and node.auto in (NO_CLUSTER, LEAVING) and node.expects > 0


def all_await_cluster(members: Collection[Node]) -> bool:
    """Return whether there are tagged nodes, and all of them are alive and wait for their bootstrap."""
    tagged = [node for node in members if node.votes and node.status != MemberStatus.LEFT]
    return bool(tagged) and all(map(awaits_cluster, tagged))


def skipped_newcomers(sender: str, members: Collection[Node], voter_list: VoterList) -> set[str]:
    """Return the newcomers to which `sender` sends no messages, as if they were spares already."""
    listed = {entry.node for entry in voter_list.voters}
    if sender in listed or not is_large_group(members) or not has_live_quorum(members, voter_list):
        return set()
    return {node.name for node in members if node.auto == NO_CLUSTER} - listed


def sample_of(spares: Sequence[str], start: float) -> set[str]:
    """Return the few spares that an agent without a quorum asks. `start` is a random number from 0 to 1.

    Any spare may know a newer voter list. A command asks them all, but every agent repeats its requests for
    as long as the outage lasts. A node passes on the list that it has learned, so a new sample in each
    session reaches the whole cluster in a few rounds.
    """
    first = int(start * len(spares))
    return set([*spares[first:], *spares[:first]][:_SAMPLE])


def sample_voter_list(voters: Broadcaster, send: SendToAgents, deadline: Deadline) -> VoterList | NoList:
    """Ask a few agents of a large group, and return their newest voter list. Raises SerfError."""
    members = voters.network.members()
    timeout_s = min(_SAMPLE_TIMEOUT_S, deadline.left_s() / 3)
    if not may_become_large(members) or not timeout_s:
        return NoList.ASK_ALL
    tagged = sorted(node for node in members if node.is_live_voter)
    # A node may have refused this session's bootstrap before its tag shows the cluster.
    in_cluster = [
        node.name
        for node in tagged
        if node.auto not in ("", NO_CLUSTER, LEAVING)
        or voters.cluster_id_by_node.get(node.name, NO_POLITY) != NO_POLITY
    ]
    if not in_cluster and not all_await_cluster(members):
        return NoList.ASK_ALL
    # The first nodes by name bootstrap and trim, so they know first. Asking them again needs no connection.
    nodes = in_cluster or [node.name for node in tagged]
    # The tags of these nodes would not show a second cluster.
    permanent = {node.name for node in tagged if not node.auto}

    pages = _ask_sample(send, nodes[:_SAMPLE], permanent, Deadline(timeout_s))
    if pages is None and len(nodes) > _SAMPLE:
        pages = _ask_sample(send, nodes[_SAMPLE : 2 * _SAMPLE], permanent, Deadline(timeout_s))
    if pages is None:
        return NoList.ASK_ALL
    cluster_ids = {page.polity for page in pages.values()} - {NO_POLITY}
    if not cluster_ids and not in_cluster:
        return NoList.NOT_BOOTSTRAPPED
    if len(cluster_ids) != 1:
        return NoList.ASK_ALL
    newest = max(pages, key=lambda node: pages[node].epoch)
    record = whole_record(send, newest, pages[newest], deadline.within(timeout_s))
    if record is None or may_be_from_stale_node(voters, record):
        return NoList.ASK_ALL
    return record


def _ask_sample(
    send: SendToAgents, sample: Collection[str], required: set[str], deadline: Deadline
) -> dict[str, Page] | None:
    """Return the answers once most of `sample` and all of `required` have answered, or else None."""
    pages = {}
    for node, page in first_pages(send, required.union(sample), deadline):
        pages[node] = page
        if 2 * len(pages.keys() & sample) > len(sample) and required <= pages.keys():
            return pages
    return None

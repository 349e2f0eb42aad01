"""Chooses the cluster for a node that belongs to none yet. Its voter then stays in that cluster."""

from polity_cli.core.client import queries
from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.client.stale_nodes import in_other_clusters, tagged_for_other_clusters
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.spares import has_live_quorum, spares_in
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline

_ROLL_CALL_S = 1.0


def may_be_from_stale_node(voters: Broadcaster, fetched: VoterList) -> bool:
    """Return whether Serf's member list gives a reason to doubt the first voter list that has arrived."""
    members = voters.network.members()
    if not any(node.auto for node in members):
        return False
    return bool(tagged_for_other_clusters(fetched.polity, members)) or not has_live_quorum(members, fetched)


def choose_cluster(voters: Broadcaster, fetched: VoterList) -> VoterList:
    """Return the voter list to use, given the one that has arrived first.

    Among several clusters, that is the list of the one with a quorum, if all other nodes are stale. Raises
    TwoPolities otherwise, and NoQuorum if a cluster has not answered.
    """
    members = voters.network.members()
    tagged = {node.name for node in members if node.is_live_voter} - spares_in(members, fetched)
    # Use a separate timeout, because a roll call that is cut short could miss the other cluster.
    pages = queries.roll_call(voters, deadline=Deadline(_ROLL_CALL_S), enough=tagged.issubset)
    cluster_ids = {node: page.polity for node, page in pages.items()}
    if not in_other_clusters(fetched.polity, cluster_ids):
        silent = tagged_for_other_clusters(fetched.polity, members) - pages.keys()
        if silent and not queries.is_quorum(fetched, pages):
            raise NoQuorum(
                f"cannot tell which of two polity clusters works: no answer from {', '.join(sorted(silent))}",
                hint="try again, or run `polity doctor` there",
            )
        return fetched
    for cluster_id in sorted(set(cluster_ids.values()) - {NO_POLITY}):
        if voters.conflicts(cluster_id, cluster_ids):
            continue
        newest = max(
            (page for page in pages.values() if page.polity == cluster_id), key=lambda page: page.epoch
        )
        record = queries.learn_record(voters, newest.digest, deadline=Deadline(ANSWER_S))
        if record is not None and queries.is_quorum(record, pages):
            return record
    raise voters.conflict_error(fetched.polity, cluster_ids)

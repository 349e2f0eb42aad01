"""Finds the spares of a large cluster without asking for a quorum."""

from collections.abc import Collection

from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import LEAVING, Node
from polity_cli.core.transport.slow_agent import is_large_cluster
from polity_cli.core.transport.spares import NO_CLUSTER, cluster_label


def presumed_spares(members: Collection[Node], voter_list: VoterList) -> list[str]:
    """Return the live nodes of a large cluster that are spares if `voter_list` is current, sorted by name.

    Nodes whose tags show another cluster are never among them.
    """
    if not is_large_cluster(members):
        return []
    labels = cluster_label(voter_list), NO_CLUSTER, LEAVING
    replaceable = {node.name for node in members if node.is_live_voter and node.auto in labels}
    return sorted(replaceable - {entry.node for entry in voter_list.voters})

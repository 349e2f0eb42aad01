"""Identifies the spares: replaceable nodes that may vote, but are not on the voter list.

`polity agent --vote` marks its node as replaceable with a second Serf tag. Messages are not sent to spares,
so the cost of an election does not grow with their number.

The tag's value identifies the node's cluster. Without it, the voters of a second cluster would look like
spares and never be asked, and nothing would report that two clusters share one Serf cluster.
"""

from collections.abc import Collection

from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import LEAVING, Node
from polity_cli.serf.member_status import MemberStatus

NO_CLUSTER = "new"
"""The tag's value until the node has a voter list."""


def auto_tag(namespace: str) -> str:
    """Return the name of the tag that marks a node as replaceable."""
    return f"{namespace}-auto"


def zone_tag(namespace: str) -> str:
    """Return the name of the tag with a node's zone. Unlike a report, it is known while the node is down."""
    return f"{namespace}-zone"


def leave_time_tag(namespace: str) -> str:
    """Return the name of the tag with the time at which a node began to leave. It is set only if it fits."""
    return f"{namespace}-leave"


def cluster_label(voter_list: VoterList | None) -> str:
    """Return the tag's value for a node with this voter list. It is short, because Serf limits tags."""
    return NO_CLUSTER if voter_list is None else voter_list.polity.hex()[:8]


def has_live_quorum(members: Collection[Node], voter_list: VoterList) -> bool:
    """Return whether Serf shows a quorum of the voters as alive."""
    alive = {node.name for node in members if node.status == MemberStatus.ALIVE}
    return voter_list.has_quorum_on(alive)


def spares_in(members: Collection[Node], voter_list: VoterList | None) -> set[str]:
    """Return the nodes that need no messages although they have the voter tag.

    There are none if most of the voters are gone, because `voter_list` may then be out of date, and any
    tagged node may have become a voter.
    """
    labels = cluster_label(voter_list), LEAVING
    replaceable = {node.name for node in members if node.auto in labels}
    if voter_list is None or not replaceable or not has_live_quorum(members, voter_list):
        return set()
    return replaceable - {entry.node for entry in voter_list.voters}

"""Decides which nodes of another cluster may be ignored.

A node is *stale* if it has returned with the ledger of a cluster that no longer works. Its votes never count
here, so ignoring it cannot give one term two winners. What an operation must not overlook is a second cluster
that can still decide, or that still runs something.
"""

from collections.abc import Collection, Mapping

from polity_cli.core.client.affiliations import AFFILIATION_S, AskAgents, read_affiliations
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.transport.port import ANSWER_S, LEAVING, Node
from polity_cli.core.transport.spares import NO_CLUSTER
from polity_cli.core.wire.affiliation import Affiliation
from polity_cli.system.clock import Deadline, monotonic

_REUSE_S = ANSWER_S
"""How long a session reuses the answers. That covers the few operations of one command."""


def is_stale(answer: Affiliation | None) -> bool:
    """Return whether other clusters may ignore the node that gave this answer. None means no answer."""
    if answer is None or not answer.is_replaceable:
        return False
    return not (answer.has_quorum or answer.has_work or answer.has_pin)


def describe_stale(node: str) -> tuple[str, str]:
    """Return the warning about a stale node, and its hint."""
    text = f"{node} has the ledger of another cluster, which has no quorum, so polity commands fail there"
    return text, f"to let it join this cluster, run `polity dissolve` on {node}"


def in_other_clusters(mine: bytes, cluster_id_by_node: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the entries of the nodes that belong to a cluster other than `mine`."""
    return {
        node: cluster_id
        for node, cluster_id in cluster_id_by_node.items()
        if cluster_id not in (mine, NO_POLITY)
    }


def tagged_for_other_clusters(mine: bytes, members: Collection[Node]) -> set[str]:
    """Return the live nodes whose Serf tags show a cluster other than `mine`. Tags may be out of date."""
    return {
        node.name
        for node in members
        if node.is_live_voter
        and node.auto not in ("", NO_CLUSTER, LEAVING)
        and not mine.hex().startswith(node.auto)
    }


class StaleNodes:
    """Asks the nodes of other clusters whether they are stale, for a session on the node `node`."""

    def __init__(self, node: str, ask: AskAgents) -> None:
        self.node = node
        self._ask = ask
        self._answers: dict[str, Affiliation | None] = {}
        self._valid_until_s = 0.0

    def conflicts(
        self, mine: bytes, cluster_id_by_node: Mapping[str, bytes], members: Collection[Node]
    ) -> dict[str, bytes]:
        """Return the nodes that the cluster `mine` must not ignore, with their cluster IDs. Raises SerfError.

        One stale node does not vouch for the rest of its cluster, so the nodes that have not replied to the
        operation must answer too. The local node is never ignored, because a holder depends on its ledger.
        """
        others = in_other_clusters(mine, cluster_id_by_node)
        answers = self._answers_of(others.keys() | tagged_for_other_clusters(mine, members))
        if any(answer is None for node, answer in answers.items() if node not in others):
            return others
        # A node may have left its cluster since it replied.
        others |= {node: answer.polity for node, answer in answers.items() if answer is not None}
        return {
            node: cluster_id
            for node, cluster_id in in_other_clusters(mine, others).items()
            if node == self.node or not is_stale(answers[node])
        }

    def is_own_node_stale(self, nodes: Collection[str]) -> bool:
        """Return whether this node is stale, while the cluster of one of `nodes` works. Raises SerfError."""
        answers = self._answers_of({self.node, *nodes})
        own = answers[self.node]
        if own is None or own.polity == NO_POLITY or not is_stale(own):
            return False
        working = {answer.polity for answer in answers.values() if answer is not None and answer.has_quorum}
        return len(working) == 1 and own.polity not in working

    def _answers_of(self, nodes: set[str]) -> dict[str, Affiliation | None]:
        if monotonic() >= self._valid_until_s:
            self._answers = {}
        if unasked := sorted(nodes - self._answers.keys()):
            answers = read_affiliations(self._ask, unasked, Deadline(AFFILIATION_S))
            if not self._answers:
                self._valid_until_s = monotonic() + _REUSE_S
            self._answers |= {node: answers.get(node) for node in unasked}
        return {node: self._answers[node] for node in nodes}

"""Looks for a cluster that only non-voters still know. A bootstrap itself asks only the future voters."""

from collections.abc import Collection
from typing import NamedTuple

from polity_cli.core.client.agent_records import first_pages, whole_record
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.messages import NO_POLITY, AskEnd, RunEnd
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.endpoint import events_tag
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, monotonic

_MAX_QUERIED = 5
"""How many nodes are asked through Serf. Each needs queries of its own, and all candidates may send them."""
_QUERY_ROUNDS = 2


class ExistingCluster(NamedTuple):
    """The nodes that belong to a cluster. `record` is None unless they agree on it, and one has sent it."""

    nodes: tuple[str, ...]
    record: VoterList | None = None


def find_existing_cluster(session: Session, deadline: Deadline) -> ExistingCluster | None:
    """Ask the live agents without the voter tag. Silent ones use up half of the time at most.

    Raises SerfError.
    """
    nodes = _non_voting_agents(session)
    if not nodes:
        return None
    step_s = min(ANSWER_S, deadline.left_s() / 4)
    send = session.connections.send_to_agents
    pages = dict(first_pages(send, sorted(nodes), deadline.within(step_s)))
    known = {node: page for node, page in pages.items() if page.polity != NO_POLITY}
    if not known:
        silent = sorted(nodes - pages.keys())
        node = _ask_through_serf(session, silent[:_MAX_QUERIED], step_s)
        return None if node is None else ExistingCluster((node,))
    record = None
    if len({page.polity for page in known.values()}) == 1:
        newest = max(known, key=lambda node: known[node].epoch)
        record = whole_record(send, newest, known[newest], deadline.within(ANSWER_S))
    return ExistingCluster(tuple(sorted(known)), record)


def join_cluster(session: Session, record: VoterList) -> None:
    """Switch the session and the local voter to this cluster."""
    session.records.adopt(record)


def _non_voting_agents(session: Session) -> set[str]:
    alive = {node.name for node in session.members() if node.status == MemberStatus.ALIVE and not node.votes}
    if not alive:
        return alive
    tag = events_tag(session.namespace)
    without_port = {node for node, contact in session.contacts().items() if tag in contact.tags}
    return alive & (session.agent_nodes() | without_port)


def _ask_through_serf(session: Session, nodes: Collection[str], timeout_s: float) -> str | None:
    """Return one of these nodes that belongs to a cluster. A non-voter's port is often behind a firewall."""
    voters = session.voters
    voters.start()
    # A non-voter answers this message, but no roll call.
    unanswered = {node: AskEnd(voters.rng.id(), node, session.namespace) for node in nodes}
    for number in range(_QUERY_ROUNDS):
        for query in unanswered.values():
            voters.ask(query, again=number > 0)
        until_s = monotonic() + timeout_s / _QUERY_ROUNDS
        while unanswered and monotonic() < until_s and not session.stop.is_set():
            received = voters.listen(until_s)
            if received is not None and isinstance(received.reply, RunEnd):
                if received.reply.polity != NO_POLITY:
                    return received.node
                unanswered.pop(received.node, None)
    return None

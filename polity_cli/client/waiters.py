"""Finds out who stands by for a role. One voter's answer is enough, because the queue is only a hint."""

from collections.abc import Collection, Iterable

from polity_cli.client.session import Session
from polity_cli.consensus import messages as m
from polity_cli.consensus.places import Place, RoleQueue
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import Node
from polity_cli.voter.ledger import Ledger


def queue_of(session: Session, role: str, *, deadline: Deadline) -> RoleQueue | None:
    """Return the queue of a role, by the name that the voters know.

    If this node's ledger cannot tell, its voter is asked, or else all voters. Returns None if none of them
    answers; voters of earlier versions never do. Raises SerfError, LedgerError.
    """
    if ledger := voting_ledger(session, deadline):
        return ledger.queue(role)
    electorate = session.electorate(deadline=deadline)
    sends = 2 if session.has_own_voter(deadline) else 1  # the second one goes to all voters
    session.voters.start()
    query = m.AskQueue(session.voters.rng.id(), electorate.polity, role)
    for node, reply in session.voters.answers(query, deadline, lambda asks: asks >= sends):
        if isinstance(reply, m.Queue) and electorate.node_of(reply.voter) == node:
            return reply.queue
    return None


def has_local_queues(session: Session, deadline: Deadline) -> bool:
    """Whether `queue_of` needs no other node."""
    return voting_ledger(session, deadline) is not None or session.has_own_voter(deadline)


def voting_ledger(session: Session, deadline: Deadline) -> Ledger | None:
    """This node's ledger, if this user can read it and its voter receives the messages about roles."""
    ledger = session.ledger
    if ledger is None or session.electorate(deadline=deadline).node_of(ledger.me().voter) != session.node:
        return None
    return ledger


def waiting_nodes(places: Iterable[Place], members: Collection[Node]) -> list[str]:
    """The nodes of these places that Serf shows alive, in serving order, each node once."""
    alive = {node.name for node in members if node.status == "alive"}
    return list(dict.fromkeys(place.node for place in places if place.node in alive))

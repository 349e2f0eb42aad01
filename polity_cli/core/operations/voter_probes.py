"""Checks whether other nodes' voters answer, without sending a Serf query."""

from collections.abc import Collection
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.messages import AskEnd, RunEnd
from polity_cli.core.transport import questions
from polity_cli.core.transport.endpoint import tag_name
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.spares import auto_tag
from polity_cli.core.wire import codec
from polity_cli.system.clock import Deadline


def answering_directly(session: Session, nodes: Collection[str]) -> set[str]:
    """Return those of the nodes that answer from their ledgers, over the local agent's connections.

    This is the request with which every version checks a spare, so none gives a silent node its vote back.
    """
    request = codec.encode(AskEnd(session.voters.rng.id(), session.node, session.namespace))
    answering = set()
    for node, data in questions.send(session.connections.agent, dict, nodes, request, Deadline(ANSWER_S)):
        with suppress(codec.Garbled):
            if isinstance(codec.decode_reply(data), RunEnd):
                answering.add(node)
    return answering


def using_only_serf(session: Session) -> set[str]:
    """Return the replaceable nodes whose agents have disabled direct connections. Raises SerfError."""
    return {
        member.name
        for member in session.serf.members()
        if auto_tag(session.namespace) in member.tags and tag_name(session.namespace) not in member.tags
    }

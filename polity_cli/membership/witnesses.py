"""Asks the hooks whether voters that Serf has forgotten left on purpose.

A node counts as left if a quorum saw it leave and not come back. Had it come back while any quorum ran,
one of these voters would have seen that.
"""

from __future__ import annotations

from itertools import chain

from polity_cli.client.connect import connect_to_agent
from polity_cli.serf.types import Response
from polity_cli.transport.port import Node
from polity_cli.transport.serf_queries import RELAY_FACTOR
from polity_cli.voter.departures import NO, YES, Departures, query_name

TYPE_CHECKING = False
if TYPE_CHECKING:
    from polity_cli.client.session import Session
    from polity_cli.config.settings import Settings
    from polity_cli.consensus.electorate import Electorate
    from polity_cli.serf.client import SerfClient

_TIMEOUTS_S = (1.0, 10.0)
"""Serf does not repeat a lost query, and hooks on a busy machine may need many seconds."""


def forgotten_voters(session: Session, settings: Settings) -> list[Node]:
    """The voters that Serf has forgotten, as left or failed, if the hooks can tell. Raises PolityError."""
    electorate = session.electorate()
    enrolled = {e.node for e in electorate.voters}
    shown = {node.name: node.status for node in session.members()}
    alive = {name for name in enrolled if shown.get(name) == "alive"}
    own = Departures(settings.state_dir, settings.namespace, session.node)
    query = query_name(settings.namespace)
    found = []
    for name in sorted(enrolled - shown.keys()):
        with connect_to_agent(settings) as serf:
            # Without such hooks no answer would come. After a reload Serf still shows its old handlers.
            has_hook = name in own or f"query:{query}" in serf.stats().get("event_handlers", {})
            if has_hook and (status := _ask(serf, query, name, electorate, alive)):
                found.append(Node(name, status, True))
    return found


def _ask(serf: SerfClient, query: str, name: str, electorate: Electorate, alive: set[str]) -> str | None:
    """The status of the node `name`; None if too few voters answer, but all of these saw it leave."""
    payload = name.encode(errors="surrogateescape")
    answers: dict[str, bytes] = {}
    queries = (serf.query(query, payload, relay_factor=RELAY_FACTOR, timeout_s=s) for s in _TIMEOUTS_S)
    for record in chain.from_iterable(queries):
        if isinstance(record, Response) and record.node in alive:
            answers[record.node] = record.payload
        if electorate.is_quorum({e.voter for e in electorate.voters if answers.get(e.node) == YES}):
            return "left"
        if answers.keys() == alive:
            break
    return "failed" if NO in answers.values() else None

"""Implements the read-only request with which voters fetch each other's notification state and journal."""

from collections.abc import Collection

from polity_cli.client.session import Session
from polity_cli.notify.journal import Incident, Journal, incidents_in
from polity_cli.notify.notifier import PeerState
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import ANSWER_S
from polity_cli.transport.questions import Body

TOPIC = "notify"
_STATE_KEY = "card"
"""The key of the `PeerState` in an answer, which other versions read too."""


def living_voters(session: Session) -> list[str]:
    return [node.name for node in session.members() if node.is_live_voter]


def answer(state: PeerState, journal: Journal, request: Body) -> Body:
    """Return the state, plus the journal if the request contains a digest that differs from ours."""
    is_known = request.get("digest") in (None, journal.digest)
    return {_STATE_KEY: state._asdict(), "incidents": [] if is_known else journal.data()}


def ask(
    session: Session, nodes: Collection[str], digest: str | None = None
) -> tuple[dict[str, PeerState], list[Incident]]:
    """Return the states of the nodes that notify, and the incidents of journals that differ from `digest`.

    Without a `digest`, return no incidents.
    """
    states = {}
    incidents: list[Incident] = []
    for node, body in session.ask_agents(nodes, TOPIC, {"digest": digest}, Deadline(ANSWER_S)):
        fields = body.get(_STATE_KEY)
        if isinstance(fields, dict):
            states[node] = PeerState(*(fields.get(key) is True for key in PeerState._fields))
            incidents += incidents_in(body.get("incidents"))
    return states, incidents

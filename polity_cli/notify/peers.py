"""The question by which voters read each other's card and journal. A question changes nothing."""

from collections.abc import Collection

from polity_cli.client.session import Session
from polity_cli.notify.journal import Incident, Journal, incidents_in
from polity_cli.notify.notifier import Card
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import ANSWER_S
from polity_cli.transport.questions import Body

TOPIC = "notify"


def living_voters(session: Session) -> list[str]:
    return [it.name for it in session.members() if it.votes and it.status == "alive"]


def answer(card: Card, journal: Journal, question: Body) -> Body:
    is_known = question.get("digest") in (None, journal.digest)
    return {"card": card._asdict(), "incidents": [] if is_known else journal.data()}


def ask(
    session: Session, nodes: Collection[str], digest: str | None = None
) -> tuple[dict[str, Card], list[Incident]]:
    """The cards of those nodes that take part, and the incidents of journals that differ from `digest`."""
    cards, incidents = {}, list[Incident]()
    for node, body in session.ask_agents(nodes, TOPIC, {"digest": digest}, Deadline(ANSWER_S)):
        if isinstance(card := body.get("card"), dict):
            cards[node] = Card(*(card.get(key) is True for key in Card._fields))
            incidents += incidents_in(body.get("incidents"))
    return cards, incidents

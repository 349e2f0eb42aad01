"""Asks other nodes about an absent voter (`voter/departures.py`), directly where that is possible."""

from collections.abc import Callable, Iterable

from polity_cli.core.transport.questions import Body, Topic

DEPARTURES = "departures"


def departure_topics(answer: Callable[[bytes], bytes]) -> dict[str, Topic]:
    """Return the agent's topic. `answer` is the function that answers the equivalent Serf query."""

    def respond(body: Body) -> Body:
        payload = body.get("payload")
        return {"payload": answer(payload)} if isinstance(payload, bytes) else {}

    return {DEPARTURES: Topic(respond, reads_disk=True)}


def payloads(answers: Iterable[tuple[str, Body]]) -> dict[str, bytes]:
    """Return the valid answers of agents, by node."""
    return {node: body["payload"] for node, body in answers if isinstance(body.get("payload"), bytes)}

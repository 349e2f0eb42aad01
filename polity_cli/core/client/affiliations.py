"""Asks agents which cluster they belong to (`wire/affiliation.py`)."""

from collections.abc import Callable, Collection, Iterator

from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.questions import Body
from polity_cli.core.wire.affiliation import AFFILIATION, Affiliation
from polity_cli.system.clock import Deadline

type AskAgents = Callable[[Collection[str], str, Body, Deadline], Iterator[tuple[str, Body]]]
"""The type of `Session.ask_agents`."""

PROBE_S = 1.5
"""How long an agent waits for its voters on one route. It allows for a TLS handshake on a busy machine."""
AFFILIATION_S = 2 * PROBE_S + ANSWER_S
"""The timeout of the question. The agent may have to try its direct connections, and then Serf."""


def read_affiliations(ask: AskAgents, nodes: Collection[str], deadline: Deadline) -> dict[str, Affiliation]:
    """Return the valid answers of these nodes. Nothing is known about the others. Raises SerfError."""
    answers = ask(nodes, AFFILIATION, {}, deadline.within(AFFILIATION_S))
    return {node: answer for node, body in answers if (answer := Affiliation.of(body)) is not None}

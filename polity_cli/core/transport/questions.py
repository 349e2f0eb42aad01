"""Sends requests outside the consensus protocol, such as for status reports, to any node's agent.

Such a *question* has a topic, and both request and reply carry a map. Questions use only direct connections,
never Serf's gossip. There is no reply from a node with a hook, or from an unreachable node.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import closing, suppress
from typing import Any, NamedTuple

import msgpack

from polity_cli.core.transport.access import AgentAddress
from polity_cli.core.transport.agent_link import NOTICE, AgentLink, ask_and_listen
from polity_cli.core.transport.endpoint import Peer
from polity_cli.system.clock import Deadline
lazy from polity_cli.core.transport.exchange.visit import visit

QUESTION = b"status of \0"
"""The prefix of a question. It extends `directory.ASK_STATUS` by a byte that no node's name has."""
WITHIN_S = "within_s"
"""The optional key that holds the sender's timeout."""

type Body = dict[str, Any]
"""The payload of a request or reply. It comes from another process, so every value must be validated."""


class Topic(NamedTuple):
    """A request handler. `answer` runs in the event loop and must not block, unless `reads_disk` is set."""

    answer: Callable[[Body], Body]
    reads_disk: bool = False
    is_shared: bool = False
    """With `reads_disk`: concurrent requests share one call, which gets an empty body, so none is dropped."""


def encode(body: Body) -> bytes:
    data: bytes = msgpack.packb(body, unicode_errors="replace")
    return data


def decode(data: bytes | None) -> Body | None:
    """Decode a msgpack map. Return None if `data` is anything else."""
    with suppress(ValueError, TypeError, msgpack.UnpackException):
        if isinstance(body := msgpack.unpackb(data or b"", unicode_errors="replace"), dict):
            return body
    return None


def question(topic: str, body: Body) -> bytes:
    return QUESTION + encode(body | {"topic": topic})


def ask(
    agent: AgentAddress,
    find_peers: Callable[[], Mapping[str, Peer]],
    nodes: Collection[str],
    message: bytes,
    deadline: Deadline,
) -> Iterator[tuple[str, Body]]:
    """Send a question, and yield each reply that is a map."""
    for node, data in send(agent, find_peers, nodes, message, deadline):
        if (answer := decode(data)) is not None:
            yield node, answer


def send(
    agent: AgentAddress,
    find_peers: Callable[[], Mapping[str, Peer]],
    nodes: Collection[str],
    message: bytes,
    deadline: Deadline,
) -> Iterator[tuple[str, bytes]]:
    """Yield each node's reply, connecting directly to any nodes that the local agent cannot reach."""
    unreached = set(nodes)
    for node, data in _ask_through_agent(agent, nodes, message, deadline):
        unreached.discard(node)
        yield node, data
    peers = {node: peer for node, peer in find_peers().items() if node in unreached} if unreached else {}
    if peers and deadline.left_s():
        yield from visit(peers, message, deadline.left_s()).items()


def _ask_through_agent(
    agent: AgentAddress, nodes: Collection[str], message: bytes, deadline: Deadline
) -> Iterator[tuple[str, bytes]]:
    """Yield the replies that arrive through the local agent.

    If the agent hangs or all its connections are broken, this returns after half the time, so that the caller
    can connect directly. Slow nodes get the full time, because another connection would only add a handshake.
    """
    half_s = deadline.left_s() / 2
    awaited = set(nodes)
    broken: set[str] = set()
    is_agent_alive = False

    def left_s() -> float:
        is_working = is_agent_alive and not broken.issuperset(nodes)
        return deadline.left_s() - (0.0 if is_working else half_s)

    with closing(AgentLink(agent, is_optional=True)) as link:
        for number, node, answer in ask_and_listen(link, message, awaited, left_s):
            is_agent_alive = True
            if number == NOTICE:
                broken.add(node)
            elif node in awaited:
                awaited.remove(node)
                broken.discard(node)
                if answer is not None:
                    yield node, answer
            if not awaited:
                return

"""A Serf agent whose queries the tests answer."""

from collections import deque
from typing import Any

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.wire import codec
from polity_cli.serf.types import Done, Member, Response

ATTEMPT = b"attempt1"
POLITY = b"polity-1"


class Asked:
    """A query to the agent, and the records that have arrived for it."""

    def __init__(self, nodes: tuple[str, ...], payload: bytes, relay_factor: int) -> None:
        self.nodes = nodes
        self.payload = payload
        self.relay_factor = relay_factor
        self.records: deque[Response | Done] = deque()

    def next(self, timeout_s: float) -> Response | Done:
        return self.records.popleft()

    def stop(self) -> None:
        self.records.clear()

    def answer(self, node: str, payload: bytes | None = None) -> None:
        reply = m.State(ATTEMPT, b"voter-" + node.encode()[-2:], POLITY, 1, ZERO, ZERO, VACANT, ZERO, VACANT)
        self.records.append(Response(node, codec.encode(reply) if payload is None else payload))


class Agent:
    """The part of `SerfClient` that a transport uses."""

    addr = "127.0.0.1:0"
    queued = 0

    def __init__(self, *names: str) -> None:
        voter = Member("", "", 0, {"polity": "voter"}, "alive", 0, 0, 0, 0, 0, 0)
        self.nodes = [voter._replace(name=name) for name in names]
        self.asked: list[Asked] = []

    def members(self) -> list[Member]:
        return self.nodes

    def stats(self) -> dict[str, dict[str, str]]:
        return {"serf": {"query_queue": str(self.queued)}}

    def query(self, name: str, payload: bytes, *, filter_nodes: Any, relay_factor: int, **_: Any) -> Asked:
        self.asked.append(Asked(tuple(filter_nodes), payload, relay_factor))
        return self.asked[-1]

    def wait_any(self, queries: list[Asked], timeout_s: float) -> Asked | None:
        return next((query for query in queries if query.records), None)

"""Distinguishes nodes that can be reached only through Serf from nodes whose agent is simply not running.

Messages through Serf start the user's unfiltered handlers, so they must not be sent for every agent that
restarts. But a firewall can look just like a stopped agent. If the failure lasts, one query to that node
alone settles the question. No other node's handlers see such a query.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from enum import Enum, auto
from math import inf
from typing import NamedTuple

from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.messages import AskEnd
from polity_cli.core.transport.exchange.directory import ClusterView
from polity_cli.core.transport.exchange.link import Link
from polity_cli.core.transport.serf_queries import RELAY_FACTOR
from polity_cli.core.wire import codec
from polity_cli.errors import SerfError
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import Ack, Response
from polity_cli.system.clock import monotonic, random_bytes
from polity_cli.system.loop import Worker

_RESTART_S = 10.0
"""An agent that has closed its port gets this long to restart, or its machine to shut down."""
_BOOT_S = 30.0
"""A node that had an agent before its Serf restarted gets this long to publish a new endpoint."""
_PROBE_TIMEOUT_S = 3.0
"""Enough for gossip to reach any node, and for a hook to answer."""
_PROBE_AGAIN_S = 5.0
"""The delay before a failed probe is repeated.

By then Serf has usually marked a dead node as failed, so it needs no second probe.
"""
_STOPPED_FOR_S = 300.0
"""How long an agent counts as stopped. A slow handler may have kept a running one from answering."""


class ProbeResult(Enum):
    """What came back from a query to one node."""

    NOTHING = auto()
    ONLY_SERF = auto()
    POLITY = auto()


def probe_node(connect: Callable[[], SerfClient], namespace: str, node: str) -> ProbeResult:
    """Find out whether polity answers Serf queries on a node. This blocks for seconds.

    Only the acknowledgement distinguishes a stopped agent from a lost query. Asking for one can crash a Serf
    at the instant that it starts, but only on `node`, because Serf applies the filter first.
    """
    result = ProbeResult.NOTHING
    payload = codec.encode(AskEnd(random_bytes(ID_BYTES), node, namespace))
    with suppress(SerfError), connect() as serf:
        for record in serf.query(
            namespace,
            payload,
            filter_nodes=[node],
            request_ack=True,
            relay_factor=RELAY_FACTOR,
            timeout_s=_PROBE_TIMEOUT_S,
        ):
            if isinstance(record, Ack):
                result = ProbeResult.ONLY_SERF
            elif isinstance(record, Response):
                with suppress(codec.Garbled):  # the output of an unfiltered handler
                    codec.decode_reply(record.payload)
                    return ProbeResult.POLITY
    return result


class _NodeProbe(NamedTuple):
    link: Link
    started_s: float
    task: asyncio.Task[ProbeResult]

    @property
    def result(self) -> ProbeResult | None:
        return self.task.result() if self.task.done() and not self.task.cancelled() else None


class Reachability:
    """Tracks the nodes that `links` do not reach. Use it only from the event loop's thread."""

    def __init__(
        self, links: Mapping[str, Link], probe: Callable[[str], ProbeResult], tasks: asyncio.TaskGroup
    ) -> None:
        self.view = ClusterView("", {}, frozenset(), frozenset())
        self._links = links
        self._probe = probe
        self._tasks = tasks
        self._worker = Worker("exchange-probes")
        self._probes: dict[str, _NodeProbe] = {}
        self._booted_s: dict[str, float] = {}
        """For each node that used to have an agent, when it was first seen alive without an endpoint."""

    def stop(self) -> None:
        self._worker.stop()

    def update(self, view: ClusterView) -> None:
        """Record the result of a poll, after the links have been updated."""
        self.view = view
        self._booted_s = {
            node: min(since_s, monotonic()) if node in view.alive else inf
            for node, since_s in self._booted_s.items()
            if node in view.alive or node in view.down
        } | dict.fromkeys(view.peers, inf)
        self._probes = {
            node: probe
            for node, probe in self._probes.items()
            if node in view.alive and self._links.get(node) is probe.link
        }

    @property
    def needs_events(self) -> bool:
        """Whether some node is known to receive announcements only through Serf."""
        return (
            self.view.wants_events
            or any(not self._is_booting(node) for node in self.view.unlinked - self.view.unlisted)
            or any(probe.result is ProbeResult.POLITY for probe in self._probes.values())
        )

    def is_absent(self, node: str) -> bool:
        """Return whether the node's agent seems to be stopped or starting, so that Serf would not help."""
        link = self._links.get(node)
        if link is None:
            return self._is_booting(node)
        if link.refused_since_s == inf:
            return False
        if link.was_connected and monotonic() < link.refused_since_s + _RESTART_S:
            return True
        probe = self._probes.get(node)
        if probe is None or probe.result is not ProbeResult.ONLY_SERF:
            return False
        return monotonic() < probe.started_s + _STOPPED_FOR_S

    def mark_reached(self, node: str) -> None:
        self._probes.pop(node, None)

    def investigate(self, node: str, if_blocked: Callable[[], object] = lambda: None) -> None:
        """Find out why a link has failed, and call `if_blocked` if the node answers through Serf."""
        link = self._links.get(node)
        if link is None or node not in self.view.alive or self.is_absent(node):
            return
        probe = self._probes.get(node)
        if probe is None or self._is_outdated(probe):
            probe = _NodeProbe(link, monotonic(), self._tasks.create_task(self._run_probe(node)))
            self._probes[node] = probe

        def report(_: object) -> None:
            if probe.result is ProbeResult.POLITY and self._links.get(node) is link:
                if_blocked()

        probe.task.add_done_callback(report)

    async def _run_probe(self, node: str) -> ProbeResult:
        return await self._worker.run(self._probe, node)

    def _is_outdated(self, probe: _NodeProbe) -> bool:
        is_negative = probe.result in (ProbeResult.NOTHING, ProbeResult.ONLY_SERF)
        return is_negative and monotonic() > probe.started_s + _PROBE_TIMEOUT_S + _PROBE_AGAIN_S

    def _is_booting(self, node: str) -> bool:
        return monotonic() < self._booted_s.get(node, -inf) + _BOOT_S

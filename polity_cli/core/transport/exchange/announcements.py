"""Delivers announcements to all agents directly, and as Serf user events only while some node needs that.

The announcing agent sends to the voters, and one voter passes the announcement on to the non-voters. An
agent acknowledges with DELIVERED, and notifies the watchers on its node.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial
from math import inf

from polity_cli.core.transport.announcements import EVENTS_WANTED_S, Announcement, decode_announcement
from polity_cli.core.transport.exchange.directory import ASK_STATUS
from polity_cli.core.transport.exchange.gossip import Gossip
from polity_cli.core.transport.exchange.link import Link
from polity_cli.core.transport.exchange.reachability import Reachability
from polity_cli.system.clock import monotonic

DELIVERED = b"delivered"
RELAY = ASK_STATUS + b"\1"
"""Asks a voter to pass an announcement on. It must be recognised before a status request."""
FEW_NON_VOTERS = 16
"""Up to this many non-voters get every announcement at once. More get them at a limited rate."""
_FEW_VOTERS = 8
"""An announcement opens connections to this many voters. A longer voter list may have been trimmed since."""
_NON_VOTERS_PER_SHARE = 25
"""Each group of this many nodes adds 0.1 s to the interval between rate-limited announcements."""
_CONNECT_PAUSE_S = 0.003
"""The delay between new connections.

It is about the time for a TLS handshake. Starting a hundred at once would delay heartbeats.
"""
_CHECK_AFTER_S = 0.5
"""How long to wait before looking for missing acknowledgements.

By then a broken path shows in TCP's statistics, and a restarted agent's new tag has arrived.
"""
_RECENT_S, _MAX_RECENT = 5.0, 32
"""Covers the time in which a starting agent already has watchers, but no tag yet."""


class AnnouncementRouter:
    """Routes the announcements of the agent on `node`. Use it only from the event loop's thread."""

    def __init__(
        self,
        node: str,
        links: Mapping[str, Link],
        reachability: Reachability,
        send_event: Callable[[bytes], Awaitable[object]],
    ) -> None:
        self._node = node
        self._links = links
        self._reachability = reachability
        self._events = Gossip(send_event, lambda: 1 + len(links))
        self._rate_limited = Gossip(self._send_rate_limited, lambda: 1 + len(links) // _NON_VOTERS_PER_SHARE)
        self._events_until_s = -inf
        self._recent: deque[_AnnouncementDelivery] = deque(maxlen=_MAX_RECENT)

    async def run(self) -> None:
        try:
            await asyncio.gather(self._events.run(), self._rate_limited.run())
        finally:
            self._links = {}  # pending checks must not start tasks while the exchange stops

    def want_events(self) -> None:
        """Send events for a while, because a process without an agent is reading roles."""
        self._events_until_s = monotonic() + EVENTS_WANTED_S

    def announce(self, announcement: Announcement, message: bytes) -> None:
        """Send an announcement from this node to all others. `message` is the encoded `announcement`."""
        delivery = _AnnouncementDelivery(announcement, message, self._events)
        self._recent.append(delivery)
        non_voters = self._reachability.view.non_voters
        voters = [node for node in self._links if node not in non_voters]
        if self._reachability.needs_events or monotonic() < self._events_until_s:
            delivery.send_event()
        delivery.needs_relay = self._node in non_voters
        # The operation has just used the links to its voters, so the other nodes are probably spares by now.
        used = [node for node in voters if self._links[node].was_opened]
        if len(voters) > _FEW_VOTERS and 0 < len(used) < len(voters):
            voters = used
            delivery.needs_relay = True
        self._send(delivery, voters)
        if self._node not in non_voters:
            self._send_to_non_voters(delivery)

    def relay(self, request: bytes) -> None:
        """Pass a non-voter's announcement on to the other non-voters."""
        sender, _, message = request.partition(b"\0")
        if announcement := decode_announcement(message):
            delivery = _AnnouncementDelivery(announcement, message, self._events)
            self._recent.append(delivery)
            delivery.reached.add(sender.decode(errors="replace"))
            if self._reachability.needs_events:
                delivery.send_event()
            self._send_to_non_voters(delivery)

    def catch_up(self, nodes: set[str]) -> None:
        """Send the latest announcements to agents that have just published their endpoints."""
        non_voters = self._reachability.view.non_voters
        for delivery in self._recent:
            if monotonic() < delivery.started_s + _RECENT_S:
                self._send(delivery, nodes - non_voters if self._node in non_voters else nodes)

    def _non_voters(self) -> list[str]:
        view = self._reachability.view
        return [node for node in view.non_voters & view.alive if node in self._links]

    def _send_to_non_voters(self, delivery: _AnnouncementDelivery) -> None:
        nodes = self._non_voters()
        if len(nodes) <= FEW_NON_VOTERS:
            self._send(delivery, nodes)
        else:
            self._rate_limited.add(delivery.announcement, delivery.message)

    async def _send_rate_limited(self, message: bytes) -> None:
        announcement = decode_announcement(message)
        assert announcement is not None
        delivery = _AnnouncementDelivery(announcement, message, self._events)
        for node in self._non_voters():
            if link := self._links.get(node):
                self._send(delivery, [node])
                if not link.is_connected:
                    await asyncio.sleep(_CONNECT_PAUSE_S)

    def _send(self, delivery: _AnnouncementDelivery, nodes: Collection[str]) -> None:
        links = {node: self._links[node] for node in nodes if node not in delivery.reached}
        for node, link in links.items():
            link.ask(delivery.message, partial(self._on_answer, delivery, node, link))
        if links:
            asyncio.get_running_loop().call_later(_CHECK_AFTER_S, self._probe_unacknowledged, delivery, links)

    def _on_answer(
        self, delivery: _AnnouncementDelivery, node: str, link: Link, answer: bytes | None
    ) -> None:
        if answer is None:
            return
        delivery.reached.add(node)
        self._reachability.mark_reached(node)
        if delivery.needs_relay:
            delivery.needs_relay = False
            link.ask(RELAY + self._node.encode() + b"\0" + delivery.message, lambda answer: None)

    def _probe_unacknowledged(self, delivery: _AnnouncementDelivery, links: Mapping[str, Link]) -> None:
        """Probe unreachable nodes that have not acknowledged. A node that is only slow has the message."""
        for node in links.keys() - delivery.reached:
            link = self._links.get(node)
            if link is links[node] and not delivery.has_event and link.why_overdue():
                self._reachability.investigate(node, delivery.send_event)


class _AnnouncementDelivery:
    """The progress of one announcement."""

    def __init__(self, announcement: Announcement, message: bytes, events: Gossip) -> None:
        self.started_s = monotonic()
        self.announcement = announcement
        self.message = message
        self.reached: set[str] = set()
        self.needs_relay = False
        self.has_event = False
        self._events = events

    def send_event(self) -> None:
        if not self.has_event:
            self.has_event = True
            self._events.add(self.announcement, self.message)

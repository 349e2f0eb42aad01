"""Subscribes to the events of the local Serf agent, and reconnects when that agent restarts.

A client that stops streaming at the wrong moment crashes its agent, so a subscription disconnects with care.
The agent hands each event to its handlers one after the other, from a list that it copies beforehand. Each
streaming client is one handler, and all scripts together are another. If a client disconnects while a script
that precedes it in the list is running, the agent then sends the event to a closed channel and panics (seen
with Serf 0.9.4 in `ipc_event_stream.go`, `HandleEvent`; the code is the same in 0.10).

That needs an event that matches the client's filter, so subscriptions ask only for polity's own messages.
While all of those travel over direct connections, the client can disconnect or be killed at any time. The
rest of this applies only to a node that has a hook, or has just received such a message.

A client that precedes the scripts is safe at the moment when an event reaches it: the scripts run next, and
the list for the following event no longer contains the client. Therefore:

- The client finds out the order by sending its own node a query that a script answers. When the query reaches
  the client's stream, the client answers it too. Serf takes one answer from each node. If Serf accepts the
  client's answer, the scripts have not finished yet, so the client precedes them.
- If the scripts come first, the client adds a handler, because each change of the handlers reshuffles them.
  The added stream filters out every event, so it can be closed at any time.
- Go iterates over a small map (up to 8 entries) from a random slot and wraps around. The more streams were
  opened between the scripts and the client's real stream, the likelier that stream precedes the scripts. With
  five empty streams the odds are 6 to 2.

This method cannot detect a script that answers no queries. A client that is killed cannot disconnect
safely.
"""

from collections.abc import Callable
from contextlib import closing
from math import inf
from typing import TypeGuard

from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.messages import Fetch
from polity_cli.core.wire import codec
from polity_cli.errors import SerfProtocolError, SerfRequestError, SerfTimeout, SerfUnreachable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.follow import Change, follow
from polity_cli.serf.handlers import has_hook
from polity_cli.serf.streams import Stream
from polity_cli.serf.types import Event, QueryEvent
from polity_cli.system.clock import monotonic, random_bytes
from polity_cli.system.stop import Stop

DISCONNECT_TIMEOUT_S = 10.0
"""How long to wait for a safe moment to disconnect.

It is enough for several probes behind busy hooks, and far less than systemd waits for a stop.
"""
_HANGS_AFTER_S = 1.0
"""A working Serf agent sends its statistics within milliseconds."""
_PROBE_EVERY_S = 1.0
"""Each probe starts a hook, which may take most of a second."""
_BUSY_S = 2.0
"""After this long without one of polity's messages, no more are expected."""
_EMPTY_STREAMS = 5
# This event is never sent. Otherwise closing an empty stream would be as risky as closing a real stream.
_NO_EVENT = "user:polity-parting-blank"


def subscribe(
    connect: Callable[[], SerfClient],
    namespace: str,
    handle: Callable[[SerfClient, Event | None], None],
    *,
    stop: Stop,
    on_change: Callable[[Change], None] = lambda change: None,
    more: tuple[str, ...] = (),
    votes: bool = True,
    tick_s: float = 0.25,
) -> None:
    """Pass the events of `namespace` to `handle` until `stop` is set, then disconnect safely.

    `more` are additional filters for Serf's event stream.

    `handle` gets the client that received the event, and None as the event after connecting and after
    `tick_s` of silence. Events keep arriving during the disconnect. A lost connection is reported to
    `on_change` and opened again; events in between are lost. `votes` is True if `handle` answers queries.
    Raises the errors of `follow`.
    """
    is_connected = False
    disconnect: SafeDisconnect | None = None
    last_event_s = -inf
    newest: SerfClient

    def open_connection() -> SerfClient:
        nonlocal newest
        newest = _open_empty_streams(connect())
        return newest

    def changed(change: Change) -> None:
        nonlocal is_connected
        is_connected = change.connected
        on_change(change)
        if change.connected:
            handle(newest, None)

    following = follow(
        open_connection,
        [f"query:{namespace}", f"user:{namespace}", *more],
        # While there is a connection, only a safe disconnect ends the subscription.
        wait=lambda timeout_s: not is_connected and stop.wait(timeout_s),
        on_change=changed,
        tick_s=tick_s,
    )
    with closing(following) as events:
        for client, event in events:
            if event is not None:
                last_event_s = monotonic()
            try:
                if stop.is_set():
                    if disconnect is None or disconnect.client is not client:
                        is_busy = monotonic() < last_event_s + _BUSY_S
                        disconnect = _start_disconnect(client, namespace, votes=votes, is_busy=is_busy)
                    if disconnect is None or disconnect.is_safe(event):
                        return
                if disconnect is None or not disconnect.is_probe(event):
                    handle(client, event)
            except SerfUnreachable, SerfTimeout, SerfProtocolError:
                continue  # `follow` notices, reports the error and connects again


def _new_probe() -> bytes:
    return codec.encode(Fetch(random_bytes(ID_BYTES), b"", 0))


def _start_disconnect(
    client: SerfClient, namespace: str, *, votes: bool, is_busy: bool
) -> SafeDisconnect | None:
    """Start a safe disconnect. Returns None if the client may disconnect at any moment."""
    try:
        stats = client.stats(timeout_s=_HANGS_AFTER_S)
    except SerfTimeout:
        return None  # the agent hangs, so there is nothing to protect
    handlers = stats.get("event_handlers", {})
    is_hook_node = has_hook(handlers, namespace)
    # The statistics omit scripts that were added by a reload, so a busy voter probes even if they show none.
    if is_hook_node or (is_busy and (votes or handlers)):
        return SafeDisconnect(client, namespace, stats["agent"]["name"], repeats=is_hook_node)
    return None


def _open_empty_streams(client: SerfClient) -> SerfClient:
    """Make it likely that streams opened after this precede the agent's scripts."""
    try:
        for _ in range(_EMPTY_STREAMS):
            client.stream(_NO_EVENT)
    except BaseException:
        client.close()
        raise
    return client


class SafeDisconnect:
    """Finds the moment at which a client may close its connection; see the top of this file.

    `node` is the name of the agent's node. Unless it `repeats`, only one probe is under way at a time,
    because probes would pile up behind a slow handler that is not a hook.
    """

    def __init__(self, client: SerfClient, namespace: str, node: str, *, repeats: bool = True) -> None:
        self.client = client
        self._repeats = repeats
        self._namespace = namespace
        self._node = node
        self._deadline = monotonic() + DISCONNECT_TIMEOUT_S
        self._empty_stream: Stream[Event] | None = None
        self._probes: set[bytes] = set()
        self._probed_s = float("-inf")

    def is_probe(self, event: Event | None) -> TypeGuard[QueryEvent]:
        """Return whether `event` is one of this object's queries, which the subscriber must not answer."""
        return isinstance(event, QueryEvent) and event.payload in self._probes

    def is_safe(self, event: Event | None) -> bool:
        """Return whether to close the connection now. After DISCONNECT_TIMEOUT_S the answer is always yes.

        Call this with every event as it arrives, and with None while no events arrive.
        """
        try:
            if self.is_probe(event):
                if self._is_first_to_answer(event):
                    return True
                self._reshuffle_handlers()
                self._send_probe()
            elif not self._probes or (self._repeats and monotonic() >= self._probed_s + _PROBE_EVERY_S):
                self._send_probe()
        except SerfTimeout:
            return True  # the agent hangs, so there is nothing to protect
        return monotonic() >= self._deadline

    def _is_first_to_answer(self, event: QueryEvent) -> bool:
        try:
            self.client.respond(event.id, b"")
        except SerfRequestError:
            return False
        return True

    def _send_probe(self) -> None:
        probe = _new_probe()
        self._probes.add(probe)  # earlier probes may still arrive
        self._probed_s = monotonic()
        self.client.query(self._namespace, probe, filter_nodes=[self._node], timeout_s=DISCONNECT_TIMEOUT_S)

    def _reshuffle_handlers(self) -> None:
        if self._empty_stream is not None:
            self._empty_stream.stop()
        self._empty_stream = self.client.stream(_NO_EVENT)

"""Sends requests to the voters as Serf queries, and announcements as Serf user events.

Commands do not listen for announcements, although that would save some waiting. A client that streams events
can crash the Serf agent when it disconnects (see `subscription.py`), and disconnecting safely takes too long
for a command.
"""

import os
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager

from polity_cli.core.consensus.messages import AskEnd, Query, Stand
from polity_cli.core.transport.announcements import HAS_AGENT, Announcement
from polity_cli.core.transport.port import GOSSIP_TICK_S, LEAVING, Addressing, Node, Received
from polity_cli.core.transport.spares import auto_tag, leave_time_tag, zone_tag
from polity_cli.core.wire import codec
from polity_cli.serf.client import SerfClient
from polity_cli.serf.streams import Stream
from polity_cli.serf.types import Done, Member, QueryRecord, Response, StreamClosed, StreamOverflow
from polity_cli.system import locks
from polity_cli.system.clock import monotonic

_TIME_DIGITS = 10
"""The length of a Unix time. A longer number in a tag may not be a valid date."""
VOTER_TAG = "voter"

# Serf forgets a query after this time and drops later answers. Hooks on a busy machine may need many seconds.
QUERY_LIFETIME_S = 15.0

# Answers to a repeated query are also relayed through this many other nodes. With 20 % of packets lost,
# 59 of 60 queries then reach a majority of five voters, instead of 55.
RELAY_FACTOR = 2

# With more other nodes than this, the first gossip packet of a `Stand` message reaches too few of them to win
# the election, so nothing is gained by asking the candidate's own voter last.
_MAX_OTHERS = 8

_LOCK_TIMEOUT_S = 0.05
"""Serf accepts a query within milliseconds, so a process that holds the lock longer is hung."""


# An operation listens several times a second. After a longer pause the arrival time of answers is unknown.
_PAUSE_S = 1.0
_leaves_no_file = threading.Event()
_own_threads = threading.Lock()


class SerfNetwork:
    """Implements `Network` with queries through the local Serf agent. Not thread-safe."""

    def __init__(self, serf: SerfClient, namespace: str) -> None:
        self._serf = serf
        self._namespace = namespace
        self.addressing = Addressing()
        self.needs_events: Callable[[], bool] = lambda: True
        """Whether the queries should make agents announce through Serf (`announcements.py`)."""
        self._sent_s: dict[Stream[QueryRecord], float] = {}
        """The queries that may still be answered, and when each was sent."""
        self._latency_s: dict[str, float] = {}
        """The latency of each node's latest answer."""
        self._last_active_s = self._active_since_s = 0.0
        """The time of the last query or `listen`, and the end of the last pause between such calls."""
        self._nodes: tuple[Node, ...] = ()
        self._deferred_own_vote: tuple[Stream[QueryRecord], str, bytes] | None = None
        """The `Stand` deferred for the candidate's own voter: (query to the others, candidate, payload)."""
        self.undecodable = 0

    @property
    def agent_delay_s(self) -> float:
        return 0.0

    @property
    def may_be_unsent(self) -> bool:
        return False

    @property
    def is_asked(self) -> bool:
        """Whether answers may still arrive."""
        return bool(self._sent_s)

    def fileno(self) -> int:
        """The descriptor at which answers arrive."""
        return self._serf.fileno()

    def can_wait_for_agent(self) -> bool:
        return False

    def allow_slow_agent(self, deadline_s: float) -> None:
        """Do nothing, because queries do not pass through `polity agent`."""

    def close(self) -> None:
        self.forget()

    def forget(self) -> None:
        """Stop listening. Serf still delivers the queries in flight, which does no harm."""
        for query in self._sent_s:
            query.stop()
        self._sent_s.clear()
        self._deferred_own_vote = None

    def ask(self, message: Query, *, again: bool, only: Collection[str] = ()) -> None:
        """Send a message as a new query, to all nodes or `only` to some. Serf does not resend lost queries.

        A query reaches its own node at once and leaves it at the next gossip tick. If several candidates
        requested a role at the same time, each would therefore get its own vote first, and the vote would
        split. So a `Stand` message goes to the other nodes first, and to the candidate's own voter once
        another node has answered. The candidate with the earliest tick then gets its own vote and the votes
        of all nodes that its first gossip message reaches.
        """
        serial_entries = self.addressing.serial_entries()
        if not self.needs_events():
            serial_entries = [HAS_AGENT, *serial_entries]
        self._deferred_own_vote = None
        if not only and not isinstance(message, AskEnd):
            only = self.addressing.query_filter(self._nodes)
        if nodes := node_filter(only, len(codec.encode(message))):
            data = codec.encode_with_serials(
                message, serial_entries, codec.QUERY_BYTES - _filter_bytes(nodes)
            )
            self._query(data, nodes=nodes, relay_factor=RELAY_FACTOR if again else 0)
            return
        if isinstance(message, Stand) and not again and message.tenure.holder is not None:
            candidate = message.tenure.holder
            others = [node for node in self._nodes if node.name != candidate]
            filter_bytes = max(_filter_bytes([node.name for node in others]), _filter_bytes([candidate]))
            room = codec.QUERY_BYTES - filter_bytes
            has_voter = any(node.is_live_voter for node in others)
            if has_voter and len(others) <= _MAX_OTHERS and len(codec.encode(message)) <= room:
                data = codec.encode_with_serials(message, serial_entries, room)
                self._deferred_own_vote = (
                    self._query(data, nodes=[node.name for node in others]),
                    candidate,
                    data,
                )
                return
        data = codec.encode_with_serials(message, serial_entries)
        only = [message.node] if isinstance(message, AskEnd) else []
        self._query(data, nodes=only, relay_factor=RELAY_FACTOR if again else 0)

    def _query(
        self, data: bytes, *, nodes: Collection[str] = (), relay_factor: int = 0
    ) -> Stream[QueryRecord]:
        with _one_query_at_a_time(self._serf.addr):
            query = self._serf.query(
                self._namespace,
                data,
                filter_nodes=nodes,
                relay_factor=relay_factor,
                timeout_s=QUERY_LIFETIME_S,
            )
        self._sent_s[query] = self._mark_active()
        return query

    def _mark_active(self) -> float:
        """Record that the transport is in use now, and return the time."""
        now_s = monotonic()
        if now_s > self._last_active_s + _PAUSE_S:
            self._active_since_s = now_s
        self._last_active_s = now_s
        return now_s

    def _ask_own_voter(self, answered: Stream[QueryRecord]) -> None:
        """Send the deferred `Stand` to the candidate's own voter, if `answered` is that message's query."""
        if self._deferred_own_vote is not None and self._deferred_own_vote[0] is answered:
            _, candidate, data = self._deferred_own_vote
            self._deferred_own_vote = None
            self._query(data, nodes=[candidate])

    def listen(self, timeout_s: float) -> Received | None:
        """Return the next answer to any open query. Undecodable answers are counted and skipped."""
        deadline = self._mark_active() + timeout_s
        while True:
            ready = self._serf.wait_any(list(self._sent_s), max(0.0, deadline - monotonic()))
            self._last_active_s = monotonic()
            if ready is None:
                return None
            try:
                record = ready.next(0)
            except StreamOverflow:
                continue
            except StreamClosed:
                record = Done()
            if isinstance(record, Response):
                if self._sent_s[ready] >= self._active_since_s:
                    self._latency_s[record.node] = self._last_active_s - self._sent_s[ready]
                self._ask_own_voter(ready)
                try:
                    return Received(record.node, codec.decode_reply(record.payload))
                except codec.Garbled:
                    self.undecodable += 1
            elif isinstance(record, Done):
                del self._sent_s[ready]

    @property
    def answer_s(self) -> float:
        """The median latency of the nodes' latest answers, but at least one gossip tick.

        A query that was sent just before a tick is answered sooner, but the next query may not be so lucky.
        """
        latencies_s = sorted(self._latency_s.values())
        return max(GOSSIP_TICK_S, latencies_s[len(latencies_s) // 2]) if latencies_s else 0.0

    @property
    def message_bytes(self) -> int:
        return codec.QUERY_BYTES

    def announce(self, news: Announcement) -> None:
        """Send a user event, which Serf gossips to every node."""
        self._serf.event(self._namespace, codec.encode(news))

    @property
    def last_members(self) -> tuple[Node, ...]:
        """The result of the last call of `members`."""
        return self._nodes

    def members(self) -> tuple[Node, ...]:
        """Return all nodes that the local Serf agent knows."""
        self._nodes = tuple(node_of(member, self._namespace) for member in self._serf.members())
        return self._nodes


def node_of(member: Member, namespace: str) -> Node:
    """Interpret the tags of a Serf member."""
    is_leaving = member.tags.get(auto_tag(namespace)) == LEAVING
    since = member.tags.get(leave_time_tag(namespace), "") if is_leaving else ""
    return Node(
        member.name,
        member.status,
        member.tags.get(namespace) == VOTER_TAG,
        f"{member.addr}:{member.port}",
        _parse_count(member.tags.get(expect_tag(namespace), "")),
        member.tags.get(auto_tag(namespace), ""),
        member.tags.get(zone_tag(namespace), ""),
        is_retired=is_leaving and namespace not in member.tags,
        leaving_since=int(since) if since.isdecimal() and len(since) <= _TIME_DIGITS else 0,
    )


def node_filter(nodes: Collection[str], payload_bytes: int) -> list[str]:
    """Return the filter for a query to these nodes. It is empty, which means all, if they do not fit."""
    return sorted(nodes) if payload_bytes + _filter_bytes(nodes) <= codec.QUERY_BYTES else []


def _filter_bytes(nodes: Collection[str]) -> int:
    return sum(len(node.encode(errors="surrogateescape")) + 3 for node in nodes)


def expect_tag(namespace: str) -> str:
    """Return the name of the tag in which `polity init` publishes the expected number of voters."""
    return f"{namespace}-expect"


def _parse_count(tag: str) -> int:
    return int(tag) if tag.isdecimal() else 0


@contextmanager
def _one_query_at_a_time(addr: str) -> Iterator[None]:
    """Make the processes of this machine send their queries to a Serf agent one by one.

    The agent may give the same Lamport time to two queries that arrive at the same moment. All answers to one
    of the two are then lost. If the lock is not available in time, the query is sent anyway, because
    operations repeat lost queries.
    """
    name = "".join(c if c.isalnum() else "-" for c in addr)
    path = os.path.join(os.environ.get("TMPDIR") or "/tmp", f"polity-query-{name}.lock")
    with ExitStack() as stack:
        # Open read-only, which is enough for the lock, because the file may belong to another user.
        flags = os.O_RDONLY | (0 if _leaves_no_file.is_set() else os.O_CREAT)
        try:
            if (fd := locks.acquire(path, _LOCK_TIMEOUT_S, flags=flags, mode=0o644)) is not None:
                stack.callback(locks.release, fd)
        except OSError:
            if _leaves_no_file.is_set() and _own_threads.acquire(timeout=_LOCK_TIMEOUT_S):
                stack.callback(_own_threads.release)
        yield


def leave_no_lock_file() -> None:
    """Stop this process from creating the lock file in $TMPDIR.

    While there is none, a thread lock is used.
    """
    _leaves_no_file.set()

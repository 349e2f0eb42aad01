"""Sends messages to the voters through the local `polity agent`, with Serf queries as a fallback.

The agent forwards each message over its direct connections (see `exchange/`). The same message is also sent
as a Serf query if the agent reports that it cannot reach a majority, or cannot reach any of the voters that
have not replied yet (`exchange/silence.py`), or if the agent itself does not respond (`slow_agent.py`).
Voters can safely handle a message twice, so either reply may arrive first.

A voter that is only slow gets neither a query nor a retry, because it already has the message. If it drops
the message from a long queue (`exchange/answering.py`), it alone gets the message again.

A query starts the unfiltered handlers of each node that it reaches. Once a quorum has answered directly, it
therefore goes only to the missing voters, and not even to those whose agent is known to be stopped.
"""

import select
import threading
from collections.abc import Collection
from contextlib import suppress
from math import inf

import msgpack

from polity_cli.core.consensus.messages import (
    AcceptMany,
    AskEnd,
    AskQueue,
    ListBallots,
    ListLeases,
    ListRegisters,
    PrepareMany,
    Query,
    QueueQuery,
    Renew,
    RenewMany,
)
from polity_cli.core.transport.access import AgentAddress
from polity_cli.core.transport.agent_link import (
    ABSENT,
    HEARTBEAT_S,
    LONGEST_QUEUE_S,
    NOTICE,
    QUERY_AFTER_S,
    AgentLink,
    unread_replies,
)
from polity_cli.core.transport.announcements import Announcement
from polity_cli.core.transport.port import GOSSIP_TICK_S, Addressing, Node, Received
from polity_cli.core.transport.questions import question
from polity_cli.core.transport.serf_fallback import SerfFallback
from polity_cli.core.transport.sightings import WON
from polity_cli.core.transport.slow_agent import AgentDelays, is_large_cluster, wait_until_s
from polity_cli.core.wire import codec
from polity_cli.core.wire.frames import MAX_BYTES, REPLY_BYTES
from polity_cli.serf.client import SerfClient
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import monotonic
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

AGENT_WAIT_LIMIT_S = 1.0
"""How long non-holders wait for a silent agent. They risk no role, so they can allow for a busy machine."""
AGENT_HUNG_S = 5.0
"""A standby stops trusting the ledger after this silence. A busy host can delay an agent for four seconds."""
_SHORT_LEASE_S = 4
_SHORT_LEASE_QUERY_AFTER_S = 2 * HEARTBEAT_S
"""The same wait when renewing a short lease, which needs most of its time for the Serf fallback."""
_BULK_QUERY_AFTER_S = 2.0
"""The fallback delay for messages about many roles, which take longer to answer.

A Serf response fits only a few roles, so one Serf query would lead to hundreds more.
"""
_BULK_MESSAGES = (ListBallots, ListRegisters, ListLeases, PrepareMany, AcceptMany, RenewMany)
MEMBERS_CACHE_S = 1.0
"""How long Serf's member list is cached. Serf itself needs several seconds to notice a failed node."""
PING = question("", {})
"""A question without a topic. An agent answers it at once, without its disk."""

own_agent_unavailable = threading.Event()
"""Set in `polity agent` while it starts or stops. Its threads then retry, instead of querying Serf."""


def connect(serf: SerfClient, namespace: str, agent: AgentAddress) -> DirectNetwork:
    """Return a transport that uses this node's agent whenever it is listening, and Serf as a fallback."""
    link = AgentLink(agent, is_optional=True)
    by_serf = SerfFallback(serf, namespace, lambda: link.is_open)
    by_serf.needs_events = lambda: not agent.was_reached
    return DirectNetwork(link, by_serf, wait_limit_s=AGENT_WAIT_LIMIT_S)


class _SentRequest:
    """A message that was sent to the agent. `asked` are the nodes that are alive and should answer."""

    def __init__(self, message: Query, again: bool, asked: set[str], now_s: float, wait_s: float) -> None:
        self.message = message
        self.again = again
        self.asked = asked
        self.silent = set(asked)
        self.answered: set[str] = set()
        self.unreachable: set[str] = set()
        self.absent: set[str] = set()
        self.sent_at_s = now_s
        self.requeued_at_s: dict[str, float] = {}
        """When each voter that has dropped the message from its queue was last asked again."""
        self.is_about_many = isinstance(message, _BULK_MESSAGES)
        self.wait_s = max(wait_s, _BULK_QUERY_AFTER_S) if self.is_about_many else wait_s
        if isinstance(message, Renew) and 0 < message.lasts_s <= _SHORT_LEASE_S:
            self.wait_s = _SHORT_LEASE_QUERY_AFTER_S
        self.query_at_s = now_s + self.wait_s
        self.needs_query = False
        self.is_queried = False

    @property
    def awaited(self) -> set[str]:
        """The nodes whose direct answers are worth waiting for."""
        return set() if self.needs_query else self.silent - self.unreachable

    def has_queued_too_long(self, node: str) -> bool:
        """Return whether an empty answer from `node` is late enough to be due to its queue."""
        asked_s = self.requeued_at_s.get(node, self.sent_at_s)
        return node in self.awaited and monotonic() >= asked_s + LONGEST_QUEUE_S

    def fall_back_to_serf(self) -> None:
        """Stop relying on direct answers. They still count if they arrive."""
        if not self.needs_query:
            self.needs_query = True
            self.query_at_s = 0.0

    def record(self, node: str, has_answered: bool) -> None:
        """Record that a node has answered, or else that no direct answer can be expected from it."""
        if has_answered:
            self.silent.discard(node)
            self.answered.add(node)
        else:
            self.unreachable.add(node)
        if self.silent <= self.unreachable or 2 * len(self.unreachable & self.asked) >= len(self.asked):
            self.fall_back_to_serf()


class DirectNetwork:
    """Implements `Network` with this node's agent and with Serf queries. Not thread-safe.

    `wait_limit_s` is how long the agent may be silent, unless this process asks as a holder.

    Two attributes route the requests about a queue, and last only until the next operation starts.
    `own_voter` is this node's name if its voter is to be asked first. `listed_voters` are the nodes on the
    voter list, if known; such a request then needs no list of Serf's members.
    """

    def __init__(
        self,
        link: AgentLink,
        by_serf: SerfFallback,
        *,
        wait_limit_s: float = QUERY_AFTER_S,
    ) -> None:
        self.own_voter = ""
        self.listed_voters: set[str] = set()
        self.avoids_serf = False
        """Whether the Serf fallback is disabled for messages that the agent has accepted."""
        self.was_throttled = False
        """Whether a Serf query of the latest operation had to wait, because Serf was busy."""
        self.has_queried = False
        """Whether a Serf query of that operation has passed the throttle."""
        self._wait_limit_s = wait_limit_s
        self._is_agent_silent = self._has_agent_replied = False
        self._silent_since_s: float | None = None
        """When the agent last replied or, if that was before the latest request, was first asked again."""
        self._delays = AgentDelays()
        self._deadline_s = -inf
        """The deadline of the current operation, if that may wait for a slow agent."""
        self._is_large_cluster: bool | None = None
        self._link = link
        self._by_serf = by_serf
        self._requests: dict[int, _SentRequest] = {}
        self._latency_s: dict[str, float] = {}
        """The latency of each node's latest direct answer. A node is removed when it fails to answer."""
        self._members_until_s = 0.0
        self._reached: set[str] = set()
        """The nodes that have answered directly, and can still be reached."""
        self.undecodable = 0

    def close(self) -> None:
        self._link.close()
        self._by_serf.close()

    def start_session(self, voters: Collection[str]) -> None:
        """Reset cached state for a new session. A holder passes the node names of its `voters`.

        A holder needs only the agent, and tolerates Serf failures. Its queries are never throttled, so that
        load from other processes cannot make it lose its role.
        """
        self._link.close_if_broken()
        self._by_serf.is_for_holder = bool(voters)
        self.undecodable = 0
        self.avoids_serf = False
        self._delays = AgentDelays()
        if monotonic() >= self._members_until_s:
            self._by_serf.assume_members(voters)

    @property
    def has_serf(self) -> bool:
        return self._by_serf.works

    @property
    def has_agent(self) -> bool:
        """Whether the connection to the agent was open when it was last used."""
        return self._link.is_open

    @property
    def is_direct(self) -> bool:
        """Whether a quorum has answered through the agent, and still can. A firewall may prevent that."""
        return self._link.is_open and not self._is_agent_silent and self._has_quorum(self._reached)

    @property
    def addressing(self) -> Addressing:
        """The current session's knowledge of the voters, which both paths use."""
        return self._by_serf.addressing

    @addressing.setter
    def addressing(self, addressing: Addressing) -> None:
        self._by_serf.addressing = addressing

    @property
    def expects_answers(self) -> bool:
        """Whether direct replies are still expected, however slow they are."""
        return any(request.awaited for request in self._requests.values())

    @property
    def may_be_unsent(self) -> bool:
        """Whether the agent has not responded since the latest request, but has not timed out either."""
        return not self._has_agent_replied and self.expects_answers

    def can_wait_for_agent(self) -> bool:
        if self._by_serf.is_for_holder:
            return False
        # A waiter's sessions often need no member list, so the size is remembered.
        if self.last_members or self._is_large_cluster is None:
            self._is_large_cluster = is_large_cluster(self.last_members or self.members())
        return self._is_large_cluster and self.connect_agent()

    def allow_slow_agent(self, deadline_s: float) -> None:
        if self.can_wait_for_agent():
            self._deadline_s = deadline_s

    @property
    def _agent_awaited_until_s(self) -> float:
        """The time before which the agent's silence alone causes no Serf query."""
        if self._silent_since_s is None:
            return -inf
        return wait_until_s(self._silent_since_s - self._delays.earlier_s, self._deadline_s)

    @property
    def _is_reply_due(self) -> bool:
        """Whether a healthy agent would not be silent. It sends heartbeats while answers are expected."""
        if self._silent_since_s is None:
            return False
        return not self._has_agent_replied or self._is_agent_silent or self.expects_answers

    @property
    def agent_delay_s(self) -> float:
        """How long the agent has kept this session waiting, including its current silence. Thread-safe."""
        return self._delays.total_s

    def is_agent_hung(self, node: str, stop: Stop) -> bool:
        """Return whether the agent stays silent for AGENT_HUNG_S, which this may take. `node` is this node.

        Nothing is sent to other nodes. Call this only between operations, because it discards their replies.
        """
        self.forget()
        while self._next_direct() is not None:
            pass  # earlier replies do not show that the agent still runs
        self._link.ask(PING, [node])
        hung_at_s = self._note_request() + AGENT_HUNG_S
        while not stop.is_set():
            self._next_direct()
            if self._has_agent_replied or not self._link.is_open:
                break
            if monotonic() >= hung_at_s:
                self._is_agent_silent = True
                return True
            self._link.wait(GOSSIP_TICK_S)
        return False

    def _note_request(self) -> float:
        """Record that the agent owes a reply, and return since when it has owed one."""
        if self._silent_since_s is None or (self._has_agent_replied and not self._is_agent_silent):
            self._silent_since_s = monotonic()
        self._has_agent_replied = False
        return self._silent_since_s

    def ask(self, message: Query, *, again: bool) -> None:
        nodes = [message.node] if isinstance(message, AskEnd) else []
        if isinstance(message, AskQueue) and self.own_voter and not again:
            nodes = [self.own_voter]
        earlier = [other for other in self._requests.values() if other.message == message]
        awaited = {*other.awaited for other in earlier}
        if awaited and self._link.is_open:
            answered = {*other.answered for other in earlier}
            # Until a quorum has answered, a second answer is not worth a place in a long queue.
            skipped = answered if self._is_large_cluster and not self._has_quorum(answered) else set()
            self._repeat(message, self._recipients(message, nodes) - awaited - skipped, earlier)
            return
        if again and not nodes and (overlooked := self._overlooked_voters()):
            nodes = sorted(self._voters() | overlooked)
        number = self._ask_agent(message, nodes or sorted(self.addressing.choose_nodes(self.last_members)))
        if number is None:
            self._ask_by_serf(message, again)
            return
        request = self._add_request(number, message, again, self._recipients(message, nodes))
        self._note_request()
        self._link.awaited_until_s = self._agent_awaited_until_s
        is_agent_hung = self._is_agent_silent and request.sent_at_s >= self._agent_awaited_until_s
        # Gossip may still reach voters that Serf does not show as alive.
        lacks_voters = again and not isinstance(message, AskEnd) and not self._has_quorum(request.asked)
        if not request.is_about_many and (is_agent_hung or lacks_voters):
            request.fall_back_to_serf()
        for other in earlier:
            if not other.is_queried:  # one query is enough for both
                other.is_queried = True
                request.query_at_s = min(request.query_at_s, other.query_at_s)

    def _repeat(self, message: Query, nodes: set[str], earlier: list[_SentRequest]) -> None:
        """Resend only to `nodes`, whose reply may have changed.

        `earlier` still controls the Serf fallback.
        """
        for request in earlier:
            request.again = True
        if nodes and (number := self._ask_agent(message, sorted(nodes))) is not None:
            self._add_request(number, message, True, nodes).is_queried = True

    def _requeue(self, request: _SentRequest, node: str) -> None:
        """Ask a voter again that has dropped the request. The request then has several numbers."""
        if self._has_quorum(request.answered):
            request.silent.discard(node)  # if the operation needs more answers, it asks again itself
            return
        request.requeued_at_s[node] = monotonic()
        if (number := self._ask_agent(request.message, [node])) is not None:
            self._requests[number] = request

    def _overlooked_voters(self) -> set[str]:
        """Return the voters that may answer, although they lack the tag or Serf shows them as leaving."""
        return self.addressing.known_voters().intersection(
            node.name
            for node in self.last_members
            if node.status == MemberStatus.LEAVING or (node.status == MemberStatus.ALIVE and not node.votes)
        )

    def _has_quorum(self, nodes: set[str]) -> bool:
        is_quorum = self.addressing.is_quorum(nodes)
        return 2 * len(nodes & self._voters()) > len(self._voters()) if is_quorum is None else is_quorum

    def _recipients(self, message: Query, nodes: list[str]) -> set[str]:
        if nodes:
            return set(nodes)
        if isinstance(message, QueueQuery) and self.listed_voters:
            return self.listed_voters
        if not self.last_members:
            self.members()
        return self._voters()

    def _add_request(self, number: int, message: Query, again: bool, asked: set[str]) -> _SentRequest:
        # A slow agent gets only what is left of its allowance (`_agent_awaited_until_s`).
        is_slow = self._delays.is_slow and self._deadline_s > -inf
        wait_s = QUERY_AFTER_S if self._by_serf.is_for_holder or is_slow else self._wait_limit_s
        self._requests[number] = _SentRequest(message, again, asked, monotonic(), wait_s)
        return self._requests[number]

    def _ask_agent(self, message: Query, nodes: list[str]) -> int | None:
        """Return the number of the request, or None if there is no agent."""
        for _ in range(2):  # only a failed attempt shows that the agent has restarted
            if not self.connect_agent():
                break
            data = codec.encode_with_serials(message, self.addressing.serial_entries(), REPLY_BYTES)
            number = self._link.ask(data, nodes)
            if self._link.is_open:
                return number
        return None

    def connect_agent(self) -> bool:
        """Open the connection to the agent again if it is closed. Returns whether it is open."""
        if not self.has_agent:
            self._link.reconnect()
        return self._link.is_open

    def forget(self) -> None:
        for request in self._requests.values():
            for node in request.silent:
                self._latency_s.pop(node, None)
        self._requests.clear()
        self.was_throttled = self.has_queried = False
        self._deadline_s = -inf
        self.own_voter = ""
        self.listed_voters = set()
        self._by_serf.forget()

    def _ask_by_serf(self, message: Query, again: bool, only: Collection[str] = ()) -> None:
        if own_agent_unavailable.is_set():
            return
        with suppress(codec.TooLong):  # the message counts as lost, which operations tolerate
            self._by_serf.ask(message, again=again, only=only)

    def listen(self, timeout_s: float) -> Received | None:
        if not self._link.is_open and not self._requests:
            received = self._by_serf.listen(timeout_s)
            self._count_undecodable()
            return received
        deadline_s = monotonic() + timeout_s
        while True:
            received = self._next_direct()
            if received is None and self._by_serf.is_asked:
                received = self._by_serf.listen(0)
            self._count_undecodable()
            if received is not None:
                return received  # before any query is sent: this answer may make it unnecessary
            now_s = monotonic()
            self._send_due_queries(now_s)
            if now_s >= deadline_s:
                return None
            due_s = (request.query_at_s for request in self._requests.values() if not request.is_queried)
            self._wait(min([deadline_s, *due_s]))
            if self._link.is_open and self._is_reply_due:
                self._delays.add_wait(monotonic() - now_s)

    def _count_undecodable(self) -> None:
        self.undecodable += self._by_serf.undecodable
        self._by_serf.undecodable = 0

    def _send_due_queries(self, now_s: float) -> None:
        for request in self._requests.values():
            if not self._link.is_open:
                request.fall_back_to_serf()
            if not request.needs_query:
                request.query_at_s = max(request.query_at_s, self._agent_awaited_until_s)
            if now_s < request.query_at_s:
                continue
            if not request.needs_query and request.silent == request.asked:
                self._is_agent_silent = True
            request.needs_query = True
            if request.is_queried:
                continue
            has_quorum = self._has_quorum(request.answered)
            missing = request.silent - request.absent
            if self.avoids_serf or (has_quorum and not missing):
                request.is_queried = True
            elif self._link.is_open and not self._by_serf.has_room():
                request.query_at_s = now_s + 2 * GOSSIP_TICK_S
                self.was_throttled = True
            else:
                request.is_queried = self.has_queried = True
                logger.debug(
                    "sending %s through Serf; no answer from: %s; no direct connection to: %s",
                    type(request.message).__name__,
                    sorted(request.silent),
                    sorted(request.unreachable),
                )
                self._ask_by_serf(request.message, request.again, missing if has_quorum else ())

    def _wait(self, until_s: float) -> None:
        """Wait until the agent or Serf has an answer, but no longer than `until_s`."""
        readable = select.poll()
        if self._by_serf.is_asked and self._by_serf.fileno() >= 0:
            readable.register(self._by_serf, select.POLLIN)
        if self._link.is_open:
            readable.register(self._link, select.POLLIN)
        readable.poll(max(0.0, until_s - monotonic()) * 1000 + 1)

    def _next_direct(self) -> Received | None:
        for number, node, answer in unread_replies(self._link):
            self._is_agent_silent = False
            self._silent_since_s = monotonic()
            self._delays.end_silence()
            # A late reply to an earlier operation does not show that the agent has read the current request.
            if not self._is_leftover(number, answer):
                self._has_agent_replied = True
            elif number == NOTICE:
                continue
            if number == NOTICE and answer == ABSENT:
                for waiting in self._requests.values():
                    waiting.absent.add(node)
                continue
            if number == NOTICE:
                self._handle_notice(node, msgpack.unpackb(answer) if answer else [])
                continue
            request = self._requests.get(number)
            if request is not None and answer == b"" and request.has_queued_too_long(node):
                self._requeue(request, node)
                continue
            if request is not None:
                request.record(node, bool(answer))
                if not request.silent:
                    self._requests = {key: it for key, it in self._requests.items() if it is not request}
            if not answer:
                self._reached.discard(node)
                continue
            if request is not None:
                self._latency_s[node] = monotonic() - request.sent_at_s
            try:
                received = Received(node, codec.decode_reply(answer, MAX_BYTES))
                self._reached.add(node)
                return received
            except codec.Garbled:
                self.undecodable += 1
        return None

    def _is_leftover(self, number: int, answer: bytes | None) -> bool:
        """Return whether requests are under way, and a reply or a notice concerns only earlier ones."""
        if number != NOTICE:
            numbers = [number]
        elif answer and answer != ABSENT:
            numbers = msgpack.unpackb(answer)
        else:
            return False
        return bool(self._requests) and self._requests.keys().isdisjoint(numbers)

    def _handle_notice(self, overdue: str, finished: list[int]) -> None:
        for number, request in self._requests.items():
            if request.needs_query or (number in finished and request.requeued_at_s):
                continue
            if overdue in request.silent or number in finished:
                # The agent sends no heartbeats for answers that it has given up on, so it may fall silent.
                self._deadline_s = -inf
                request.query_at_s = min(request.query_at_s, monotonic() + request.wait_s)
            if request.is_about_many and (overdue or finished):
                continue  # TCP gets more time for these
            request.query_at_s = monotonic() + request.wait_s
            if number in finished:
                request.fall_back_to_serf()
            elif overdue:
                request.record(overdue, has_answered=False)

    @property
    def answer_s(self) -> float:
        """The median latency of the direct answers if most voters answer directly, or else Serf's."""
        latencies_s = sorted(self._latency_s.values())
        is_known = 2 * len(latencies_s) > len(self._voters())
        return latencies_s[len(latencies_s) // 2] if is_known else self._by_serf.answer_s

    @property
    def message_bytes(self) -> int:
        """The message size limit. It exceeds that of a Serf query only if all voters reply directly."""
        is_direct = self._link.is_open and self._voters() <= self._reached
        return REPLY_BYTES if is_direct else self._by_serf.message_bytes

    def _voters(self) -> set[str]:
        """Return the recipients that have the voter tag and are alive."""
        chosen = self.addressing.choose_nodes(self.last_members)
        recipients = [node for node in self.last_members if not chosen or node.name in chosen]
        return {node.name for node in recipients if node.is_live_voter}

    def announce(self, news: Announcement) -> None:
        """Announce a decision, through the agent if possible, so that this process does not wait for Serf."""
        if self._link.is_open:
            self._link.ask(codec.encode(news), None)
        elif not own_agent_unavailable.is_set():
            self._by_serf.announce(news)

    def report_win(self) -> None:
        """Have the agent tell the voters that this node has won an election. Does not wait for them."""
        if self._link.is_open:
            self._link.ask(WON, None)

    @property
    def last_members(self) -> tuple[Node, ...]:
        return self._by_serf.last_members

    def members(self) -> tuple[Node, ...]:
        """Return Serf's members. With an agent they are cached, because every election asks for them."""
        if monotonic() >= self._members_until_s or not self._link.is_open:
            self._by_serf.members()
            self._members_until_s = monotonic() + MEMBERS_CACHE_S
        return self.last_members

"""Relays messages between agents over direct TLS connections instead of Serf's gossip.

    command, library ── unix socket ── agent of this node ──┬── TLS ── agent of another voter
                                                            └── TLS ── agent of another voter

Each agent publishes a Serf tag with its port, the fingerprint of its certificate and a token. Certificate and
token are new at each start, and the handshake in `connection.py` checks both. So a node can talk to the
voters only if it can read the tags of Serf's members. Those are the nodes that can send Serf queries too.
When a Serf key is removed (`keyring.py`), the agent replaces its token, so that this remains true.

Messages may get lost here, as in Serf: they are dropped if a connection fails or its reader is too slow. The
process that sent a message then sends it through Serf as well (see `../direct.py`).

An *announcement* tells all nodes about a decision. A *notice* tells a waiting local process which answers are
overdue (`silence.py`). `routing.py` decides where each request goes.
"""

import asyncio
import secrets
import socket
from collections import ChainMap
from collections.abc import Callable, MutableMapping
from contextlib import ExitStack, nullcontext, suppress
from functools import partial
from io import FileIO
from math import inf
from typing import Any

import msgpack

from polity_cli.core.consensus.messages import Beat
from polity_cli.core.transport.agent_link import ABSENT, NOTICE, is_served
from polity_cli.core.transport.announcements import decode_announcement, is_epoch_notice
from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.core.transport.exchange.announcements import (
    DELIVERED,
    FEW_NON_VOTERS,
    RELAY,
    AnnouncementRouter,
)
from polity_cli.core.transport.exchange.answering import VoterThread
from polity_cli.core.transport.exchange.connection import MessageStream
from polity_cli.core.transport.exchange.directory import ASK_STATUS, ClusterView, Directory
from polity_cli.core.transport.exchange.dispatcher import TopicDispatcher
from polity_cli.core.transport.exchange.greetings import Greeter
from polity_cli.core.transport.exchange.host import ExchangeHost, RunFileProvider
from polity_cli.core.transport.exchange.link import Link
from polity_cli.core.transport.exchange.listener import (
    listen_if_disk_is_writable,
    listen_shared,
    listen_when_disk_is_writable,
)
from polity_cli.core.transport.exchange.local_port import LocalPort
from polity_cli.core.transport.exchange.peer_port import PeerPort
from polity_cli.core.transport.exchange.reachability import Reachability, probe_node
from polity_cli.core.transport.exchange.routing import RequestRouter
from polity_cli.core.transport.exchange.silence import Notices, ReplyTimer, WaitingProcess
from polity_cli.core.transport.exchange.tls import SECRET_BYTES, client_context
from polity_cli.core.transport.lending import OPEN_RUN_FILE, SAVE_END
from polity_cli.core.transport.news import SUBSCRIBE, Subscribers
from polity_cli.core.transport.questions import QUESTION, Body, Topic, decode, encode
from polity_cli.core.transport.sightings import WON
from polity_cli.core.wire.codec import is_about_many, is_announcement, is_kind
from polity_cli.core.wire.fields import pack
from polity_cli.core.wire.report import TELL
from polity_cli.errors import SerfError, Unfit
from polity_cli.system.clock import Deadline, monotonic
from polity_cli.system.log import logger
from polity_cli.system.loop import EventLoop, Worker, contain_errors, wait_for_event
from polity_cli.system.shortage import shortage

_POLL_EVERY_S = 5.0
"""The interval between polls of Serf's member list.

A membership change triggers a poll, except that non-voters do not watch each other.
"""
_POLL_PAUSE_S = 0.1
"""Polls are at least this far apart, however many members change."""
_OLD_TOKEN_S = 5.0
"""How long a replaced token stays valid, so that gossip can bring the new token to the other agents."""
_KEY_CHANGE_SETTLE_S = 120.0
"""A node that Serf still reports as alive this long after a key change must have the new key."""
_TO_NON_VOTER_IDLE_S = 2.0
"""A link to a non-voter is closed soon after its use, because there may be a thousand of them."""
_FROM_NON_VOTER_IDLE_S = 70.0
"""A non-voter keeps its links to the voters this long, so that a once-a-minute job can reuse them."""
_POLL_TIMEOUT_S = 0.25
"""How long a message may wait for a poll. That takes milliseconds, unless Serf hangs."""
_REPOLL_AFTER_S = 1.0
"""Messages to unreachable nodes trigger a poll at most this often."""
_UNLISTED_KEPT_S = 300.0
"""How long a link is kept after Serf has stopped listing its agent. Serf may need a minute to rejoin."""
_HEARTBEAT_LINK_IDLE_S = 60.0
"""How long an unused heartbeat link stays open. This exceeds the heartbeat interval of any lease."""
_MAX_QUEUED = 100
"""How many messages may wait for a worker. More are dropped."""
_PER_COMMIT, _MAX_QUEUED_VOTES = 256, 4096
_MAX_CALLS = 1024
"""The limit on queued requests to the `RunFileProvider`."""


class Exchange:
    """Answers other agents, and passes messages between them and the processes of this node.

    `path` is the unix socket for those processes. `listen_on` is a host and a port; an empty host means this
    node's address in Serf. `lender` handles the calls of `../lending.py`, and `topics` the requests of
    `../questions.py`.
    """

    def __init__(
        self,
        host: ExchangeHost,
        *,
        node: str,
        namespace: str,
        path: str,
        listen_on: tuple[str, int],
        lender: RunFileProvider | None = None,
        topics: MutableMapping[str, Topic] | None = None,
    ) -> None:
        self._host = host
        self._run_file_provider = lender
        self._files_worker = Worker("exchange-run-files")
        self._save_end_worker = Worker("exchange-ends")
        self._node = node
        self._path = path
        self._listen_on = listen_on
        self._voter = VoterThread(
            "exchange-voter", host.open_voter, per_commit=_PER_COMMIT, most_queued=_MAX_QUEUED_VOTES
        )
        self._bulk_voter = VoterThread(
            "exchange-many-roles", host.open_voter, per_commit=1, most_queued=_MAX_QUEUED
        )
        connect = host.connect_for_exchange
        self._directory = Directory(connect, namespace, node, host.listed_voters, host.bound_host)
        self._serf_worker = Worker("exchange-directory")
        self._links: dict[str, Link] = {}
        self._heartbeat_links: dict[str, Link] = {}
        """Separate links for heartbeats and status requests.

        A peer stops reading the main link while votes are waiting for its disk.
        """
        self._unlisted_since_s: dict[str, float] = {}
        """For each link whose agent Serf does not list: when a poll first missed the agent."""
        self._unlinked: frozenset[str] = frozenset()
        self._non_voters: frozenset[str] = frozenset()
        self._non_voter_pacing = asyncio.Lock()
        """`status` and `doctor` ask all non-voters at once. Links to voters never wait behind those."""
        self._subscribers = Subscribers()
        self._requests = RequestRouter(node, self, ReplyTimer(), Notices)
        self._repolled_at_s: dict[str, float] = {}
        self._polled = asyncio.Event()
        """Set, and then replaced, after each poll."""
        self._poll_now = asyncio.Event()
        self._key_removed = asyncio.Event()
        self._is_removal_certain = False
        self._outdated: dict[Endpoint, float] = {}
        """The endpoints that a Serf key change may have excluded, and the time of that change."""
        self._tasks = asyncio.TaskGroup()
        self._new_link = partial(Link, context=client_context(), tasks=self._tasks, on_lost=host.on_link_lost)
        self._greeter = Greeter(node, self._voter_links)
        self._dispatcher = TopicDispatcher(ChainMap(self._greeter.topics, topics or {}), self._tasks)
        self._reachability = Reachability(self._links, partial(probe_node, connect, namespace), self._tasks)
        self._router = AnnouncementRouter(node, self._links, self._reachability, self._send_event)
        self._loop = EventLoop()

    def stop(self) -> None:
        """Make `run` close all connections and return. May be called from any thread, and does not wait."""
        self._loop.stop()

    def notify(self, key: str) -> None:
        """Wake the subscribers of the role with this key (`../news.py`). May be called from any thread."""
        if self._subscribers.has_any(key.encode()):
            self._loop.call(self._subscribers.notify, key.encode())

    def poll_soon(self) -> None:
        """Read Serf's members again, because they have changed. May be called from any thread."""
        self._loop.call(self._poll_now.set)

    def want_events(self) -> None:
        """Also send announcements as Serf events for a while. May be called from any thread."""
        self._loop.call(self._router.want_events)

    def move_port(self, listen_on: tuple[str, int]) -> None:
        """Listen at another host and port. May be called from any thread."""
        self._listen_on = listen_on
        self.poll_soon()

    def replace_token(self, is_certain: bool = True) -> None:
        """Rotate the token, to exclude nodes that can no longer read Serf's tags. Thread-safe.

        Unless it `is_certain` that a key was removed, existing links are kept, because a holder depends on
        them while its Serf agent rejoins.
        """
        self._is_removal_certain |= is_certain
        self._loop.call(self._key_removed.set)

    def run(self) -> None:
        """Serve until another thread calls `stop`. After a failure, the agent continues with Serf only."""
        try:
            self._loop.run(self._serve())
        except (OSError, Unfit) as error:
            self._host.publish(None)
            hint = f"; {error.hint}" if isinstance(error, Unfit) and error.hint else ""
            logger.warning(
                "direct connections to other voters are unavailable, so messages are sent through Serf: %s%s",
                error,
                hint,
            )
        except Exception as error:
            if shortage(error):
                raise
            self._host.publish(None)
            logger.exception(
                "direct connections failed because of a bug; messages are sent through Serf until `polity "
                "agent` is restarted"
            )
        finally:
            self._voter.stop()
            self._bulk_voter.stop()
            self._dispatcher.stop()
            self._reachability.stop()
            self._files_worker.stop()
            self._save_end_worker.stop()
            self._serf_worker.stop(then=self._directory.close)

    async def _serve(self) -> None:
        token = secrets.token_urlsafe(SECRET_BYTES)
        port = PeerPort(self._listen_on, self.answer, self._tasks, token)
        while is_served(self._path):  # by another agent of this node; take over when that agent stops
            await asyncio.sleep(_POLL_EVERY_S)
        # The port opens even if the disk has a fault, because the other voters learn of that through it.
        listener = listen_if_disk_is_writable(self._path)
        with listener or nullcontext(), listen_shared(token) as shared:
            local = LocalPort(self._serve_process, self._answer_call, self._tasks)
            async with self._tasks:
                self._tasks.create_task(self._replace_tokens(port, local, shared, token))
                self._tasks.create_task(self._follow_cluster(port))
                self._tasks.create_task(self._router.run())
                await wait_for_event(self._polled, _POLL_TIMEOUT_S)  # or the first messages would use Serf
                with listener or await listen_when_disk_is_writable(self._path) as private:
                    await local.accept(private)

    async def _replace_tokens(
        self, port: PeerPort, local: LocalPort, shared: socket.socket, token: str
    ) -> None:
        """Serve the shared socket for the current token, and replace both when a Serf key is removed."""

        async def serve(listener: socket.socket, token: str) -> None:
            with listener:
                await local.accept(listener, token)

        serving = self._tasks.create_task(serve(shared, token))
        while True:
            await self._key_removed.wait()
            self._key_removed.clear()
            logger.info(
                "the Serf encryption keys may have changed, so the access token for direct "
                "connections is being replaced"
            )
            old_token, old_serving = token, serving
            token = secrets.token_urlsafe(SECRET_BYTES)
            serving = self._tasks.create_task(serve(listen_shared(token), token))
            port.add_token(token)
            is_certain, self._is_removal_certain = self._is_removal_certain, False
            # Agents that noticed the removal earlier have already replaced their tokens.
            old = [link for link in self._links.values() if monotonic() > link.token_changed_s + _OLD_TOKEN_S]
            outdated = {link.peer.endpoint: monotonic() for link in old if is_certain}
            grace = Deadline(_OLD_TOKEN_S)
            while grace.left_s():
                self._poll_now.set()  # the other agents are replacing their tokens too
                await asyncio.sleep(2 * _POLL_PAUSE_S)
            port.revoke(old_token)
            old_serving.cancel()
            self._outdated |= outdated
            self._poll_now.set()

    # Other agents

    async def _follow_cluster(self, port: PeerPort) -> None:
        """Poll Serf: keep the links up to date, listen at this node's address, and publish the endpoint."""
        while True:
            self._poll_now.clear()
            could_connect = self._host.connects_early()  # the voter list may change during the poll
            view = await _result_of(self._serf_worker, self._directory.poll, set(self._outdated))
            if view is not None:
                self._update_links(view)
                if could_connect and self._host.connects_early() and self._node not in view.non_voters:
                    for link in self._voter_links().values():
                        link.open()  # so that no message waits for a handshake
                port.move(self._listen_on)
                await port.follow(view.address, view.bound)
                self._host.publish(port.endpoint)
            self._polled.set()
            self._polled = asyncio.Event()
            # A poll reads all members, so a non-voter among many polls less often, at a constant cost.
            interval_factor = len(self._non_voters) / FEW_NON_VOTERS if self._node in self._non_voters else 1
            with suppress(TimeoutError):
                async with asyncio.timeout(_POLL_EVERY_S * max(1, interval_factor)):
                    await asyncio.sleep(_POLL_PAUSE_S)
                    await self._poll_now.wait()

    def _update_links(self, view: ClusterView) -> None:
        unlisted = self._links.keys() - view.peers.keys()
        self._unlisted_since_s = {node: self._unlisted_since_s.get(node, monotonic()) for node in unlisted}
        for node, link in list(self._links.items()):
            if self._keeps_unlisted(node) if node in unlisted else link.follow(view.peers[node]):
                if node in view.non_voters:
                    link.close_if_idle(_TO_NON_VOTER_IDLE_S)
                elif self._node in view.non_voters:
                    link.close_if_idle(_FROM_NON_VOTER_IDLE_S)
            else:
                link.close()
                del self._links[node]
        new_nodes = view.peers.keys() - self._links.keys()
        for node, peer in view.peers.items():
            if monotonic() > self._outdated.get(peer.endpoint, inf) + _KEY_CHANGE_SETTLE_S:
                del self._outdated[peer.endpoint]
            if node not in self._links:
                self._links[node] = self._new_link(peer)
        self._update_heartbeat_links()
        self._unlinked = view.unlinked.difference(self._links)
        self._non_voters = view.non_voters
        self._reachability.update(view)
        self._router.catch_up(new_nodes)
        self._repolled_at_s = {
            node: at_s for node, at_s in self._repolled_at_s.items() if monotonic() < at_s + _REPOLL_AFTER_S
        }
        for node, link in self._links.items():
            link.may_connect = node not in view.retired
            link.pacing = self._non_voter_pacing if node in view.non_voters else None
        self._greeter.update(view.addresses, is_voter=self._node not in view.non_voters)

    def _update_heartbeat_links(self) -> None:
        for node, link in list(self._heartbeat_links.items()):
            if node in self._links and link.follow(self._links[node].peer):
                link.close_if_idle(_HEARTBEAT_LINK_IDLE_S)
            else:
                self._heartbeat_links.pop(node).close()

    def _voter_links(self) -> dict[str, Link]:
        return {node: link for node, link in self._links.items() if node not in self._non_voters}

    def _keeps_unlisted(self, node: str) -> bool:
        """Whether to keep the link to an agent that Serf no longer lists.

        While Serf restarts, here or on that node, it knows no members, has left the cluster, or lacks the
        tag. That is when the link is needed most: it alone carries the renewals of a lease.
        """
        is_recent = monotonic() < self._unlisted_since_s[node] + _UNLISTED_KEPT_S
        link = self._links[node]
        is_usable = not link.has_failed and link.peer.endpoint not in self._outdated
        return is_recent and is_usable and node not in self._non_voters

    # Processes of this node

    async def _serve_process(self, connection: MessageStream) -> None:
        """Send the messages of a local process to the voters, and forward their answers to the process."""

        def forward(number: int, node: str, answer: bytes | None) -> None:
            if node and answer is None and self._reachability.is_absent(node):
                connection.send(NOTICE, pack([node, ABSENT]))
            connection.send(number, pack([node, answer]))

        def reply_to_run(number: int, answer: Body) -> None:
            self._loop.call(forward, number, self._node, encode(answer))

        process = WaitingProcess(forward)
        with ExitStack() as stack:
            subscribe = stack.enter_context(self._subscribers.of_connection())
            handle_report = stack.enter_context(self._host.open_report_channel())
            stack.callback(self._requests.forget, process)
            while True:
                number, data = await connection.receive()
                nodes, message = msgpack.unpackb(data)
                question = decode(message.removeprefix(QUESTION)) if message.startswith(QUESTION) else None
                if nodes is None:
                    self._announce(message)
                elif message.startswith(SUBSCRIBE):
                    subscribe(number, message, partial(forward, number, self._node))
                elif question and question.get("topic") == TELL:
                    handle_report(question, partial(reply_to_run, number))
                else:
                    self._requests.route(process, number, nodes, message)

    async def _answer_call(self, request: list[Any]) -> FileIO | None:
        if (
            self._run_file_provider is None
            or max(self._files_worker.unfinished, self._save_end_worker.unfinished) > _MAX_CALLS
        ):
            return None
        match request:
            case [kind, str(role)] if kind == OPEN_RUN_FILE:
                return await _result_of(self._files_worker, self._run_file_provider.open_run_file, role)
            case [kind, str(role), int(term), bytes(polity)] if kind == SAVE_END:
                await _result_of(self._save_end_worker, self._run_file_provider.save_end, role, term, polity)
        return None

    def _announce(self, message: bytes) -> None:
        """Deliver the announcement of a local process to this node and to all others."""
        if message == WON:
            self._greeter.report_win()
        elif announcement := decode_announcement(message):
            self._router.announce(announcement, message)
            self.answer(message, lambda answer: None)

    async def _send_event(self, message: bytes) -> None:
        await _result_of(self._serf_worker, self._directory.announce, message)

    # The methods of `RouterHost`, which only the event loop's thread may call

    def voters(self) -> list[str]:
        """Return the other voters, including those without a link."""
        return [*self._voter_links(), *self._unlinked]

    def link(self, node: str) -> Link | None:
        return self._links.get(node)

    def heartbeat_link(self, node: str) -> Link | None:
        if node in self._links and node not in self._heartbeat_links:
            main = self._links[node]
            self._heartbeat_links[node] = self._new_link(main.peer, pacing=main.pacing)
        return self._heartbeat_links.get(node)

    def poll_for_new_tag(self, node: str) -> bool:
        """Start a poll if that may find a new agent on an unreachable node. Returns whether it did."""
        if node == self._node or monotonic() < self._repolled_at_s.get(node, -inf) + _REPOLL_AFTER_S:
            return False
        if node in self._links and self._links[node].is_responsive:
            return False
        self._repolled_at_s[node] = monotonic()
        self._poll_now.set()
        return True

    def after_poll(self, node: str, ask: Callable[[], None]) -> None:
        """Delay a request to a node whose new tag the process may have seen before this agent."""

        async def wait_and_ask() -> None:
            if node not in self._links or self._links[node].has_failed:
                await wait_for_event(self._polled, _POLL_TIMEOUT_S)
            ask()

        self._tasks.create_task(wait_and_ask())

    def investigate(self, node: str) -> None:
        """Find out why a node is unreachable, so that later roll calls can skip a stopped agent."""
        self._reachability.investigate(node)

    def answer(self, message: bytes, reply: Callable[[bytes], object]) -> None:
        """Call `reply` with this node's answer to a message, or with empty bytes if there is no answer.

        Messages about many roles have a thread of their own, because they take long.
        """
        if message.startswith(QUESTION):
            self._dispatcher.answer(message, reply)
        elif message.startswith(RELAY):
            self._router.relay(message.removeprefix(RELAY))
            reply(DELIVERED)
        elif message.startswith(ASK_STATUS):
            self._tasks.create_task(self._answer_status(message.removeprefix(ASK_STATUS), reply))
        elif is_kind(message, Beat):
            reply(self._host.answer_heartbeat(message))
        elif is_about_many(message):
            self._bulk_voter.ask(message, reply)
        elif is_announcement(message):
            self._voter.ask(message, lambda answer: reply(DELIVERED))
            self._subscribers.announce(message)
            self._host.on_announcement(message)
        elif is_epoch_notice(message):
            reply(DELIVERED)
            self._host.on_announcement(message)
        else:
            self._voter.ask(message, reply)

    async def _answer_status(self, node: bytes, reply: Callable[[bytes], object]) -> None:
        answer = None
        if self._serf_worker.unfinished <= _MAX_QUEUED:
            answer = await _result_of(self._serf_worker, self._directory.status_of, node)
        reply(answer or b"")


async def _result_of[T](worker: Worker, function: Callable[..., T], *args: object) -> T | None:
    """Return the result of a blocking call, or None after a SerfError or a bug."""
    result = None
    with contain_errors(SerfError):
        result = await worker.run(function, *args)
    return result  # noqa: RET504 - the assignment above may fail

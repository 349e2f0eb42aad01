"""Direct connections between voters: agents pass messages to each other over TLS, not by Serf's gossip.

    command, library ── unix socket ── agent of this node ──┬── TLS ── agent of another voter
                                                            └── TLS ── agent of another voter

Each agent publishes a Serf tag with its port, the fingerprint of its certificate and a token. Certificate and
token are new at each start, and the handshake in `connection.py` checks both. So a node can talk to the
voters only if it can read the tags of Serf's members. Those are the nodes that can send Serf queries too.

Messages may get lost here, as in Serf: they are dropped if a connection fails or its reader is too slow. The
process that sent a message then sends it by Serf as well (see `direct.py`).
"""

import asyncio
import secrets
import socket
import ssl
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from time import monotonic
from typing import Protocol, TypeVar

import msgpack

from polity_cli.errors import LedgerError, SerfError, Unfit
from polity_cli.serf.client import SerfClient
from polity_cli.system.log import logger
from polity_cli.system.shortage import shortage
from polity_cli.transport.connection import IDLE_S, PEER_ERRORS, Connection, authenticate_peer, contain_errors
from polity_cli.transport.direct import is_served
from polity_cli.transport.directory import ASK_STATUS, ClusterView, Directory
from polity_cli.transport.endpoint import Endpoint
from polity_cli.transport.link import Link
from polity_cli.transport.listener import ALL_ADDRESSES, listen, listen_locally
from polity_cli.transport.news import SUBSCRIBE, Subscribers
from polity_cli.transport.tls import SECRET_BYTES, client_context, server_context
from polity_cli.wire.codec import is_about_many
from polity_cli.wire.fields import pack
from polity_cli.wire.frames import REPLY_BYTES

T = TypeVar("T")

_POLL_EVERY_S = 5.0
_ACCEPT_RETRY_S = 1.0
_NON_VOTER_IDLE_S = 2.0
"""The idle time-out, instead of IDLE_S, if either end of a link is in `ClusterView.non_voters`."""
_UNLISTED_KEPT_S = 300.0
"""How long a link is kept after Serf has stopped listing its agent. Serf may need a minute to rejoin."""
_MAX_UNAUTHENTICATED = 64
"""How many peers may be in the handshake at a time. A few more can wait in the kernel's backlog."""
_MAX_QUEUED = 100
"""How many messages may wait for a background thread. More are dropped."""


class Voter(Protocol):
    def answer(self, message: bytes, reply_bytes: int) -> bytes | None: ...


class Exchange:
    """Answers other agents, and passes messages between them and the processes of this node.

    `path` is the unix socket for those processes. `open_voter` is called once by each thread that answers
    messages. `listen_on` is a host and a port; an empty host means this node's address in Serf. For
    `enrolled` see `Directory`.
    """

    def __init__(
        self,
        *,
        node: str,
        namespace: str,
        path: str,
        open_voter: Callable[[], Voter],
        connect: Callable[[], SerfClient],
        listen_on: tuple[str, int],
        enrolled: Callable[[], Collection[str] | None] = lambda: None,
    ) -> None:
        self._node = node
        self._path = path
        self._listen_on = listen_on
        self._voter = _LazyVoter(open_voter)
        self._bulk_voter = _LazyVoter(open_voter)
        self._bulk_thread = _BackgroundThread("exchange-many-roles")
        self._directory = Directory(connect, namespace, node, enrolled)
        self._directory_thread = _BackgroundThread("exchange-directory")
        self._token = secrets.token_urlsafe(SECRET_BYTES)
        self._client_context = client_context()
        self._links: dict[str, Link] = {}
        self._unlisted_s: dict[str, float] = {}
        """For each link whose agent Serf does not list: when a poll first missed the agent."""
        self._unlinked: frozenset[str] = frozenset()
        self._non_voters: frozenset[str] = frozenset()
        self._subscribers = Subscribers()
        self._poll_now = asyncio.Event()
        self._tasks = asyncio.TaskGroup()
        self._loop = asyncio.new_event_loop()
        self._main = self._loop.create_task(self._serve())

    def stop(self) -> None:
        """Make `run` close all connections and return. May be called from any thread, and does not wait."""
        with suppress(RuntimeError):  # `run` has already returned and closed the loop
            self._loop.call_soon_threadsafe(self._main.cancel)

    def notify(self, key: str) -> None:
        """Wake the subscribers of the role with this key (`news.py`). May be called from any thread."""
        if self._subscribers.has_any(key.encode()):
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._subscribers.notify, key.encode())

    def run(self) -> None:
        """Serve until another thread calls `stop`. After a failure the agent works on with Serf alone."""
        try:
            with suppress(asyncio.CancelledError):
                self._loop.run_until_complete(self._main)
        except (OSError, Unfit) as error:
            hint = f"; {error.hint}" if isinstance(error, Unfit) and error.hint else ""
            logger.warning(
                "no direct connections to other voters, so messages travel by Serf: %s%s", error, hint
            )
        except Exception as error:
            if shortage(error):
                raise
            logger.exception(
                "messages to other voters travel by Serf until this agent is restarted, because of a bug"
            )
        finally:
            self._loop.close()
            self._bulk_thread.stop()
            self._directory_thread.stop(then=self._directory.close)

    async def _serve(self) -> None:
        context, fingerprint = server_context()
        while is_served(self._path):  # by another agent of this node; take over when that agent stops
            await asyncio.sleep(_POLL_EVERY_S)
        try:
            with listen_locally(self._path) as listener:
                async with self._tasks:
                    self._tasks.create_task(self._follow_cluster(context, fingerprint))
                    while True:
                        self._tasks.create_task(self._serve_process(await _accept(listener)))
        except ExceptionGroup as group:
            raise group.exceptions[0] from None

    # Other agents

    async def _follow_cluster(self, context: ssl.SSLContext, fingerprint: str) -> None:
        """Poll Serf: keep the links up to date, listen at this node's address, and publish the endpoint."""
        address = endpoint = accepting = None
        while True:
            self._poll_now.clear()
            view = await self._directory_thread.run(partial(self._directory.poll, endpoint))
            if view is not None:
                self._update_links(view)
            if view is not None and view.address != address:
                if accepting is not None:
                    accepting.cancel()
                    await asyncio.wait([accepting])  # frees the port
                address = view.address
                listener, endpoint = self._listen(address, fingerprint)
                accepting = self._tasks.create_task(self._accept_agents(listener, context))
                continue  # the next poll publishes the endpoint
            with suppress(TimeoutError):
                async with asyncio.timeout(_POLL_EVERY_S):
                    await self._poll_now.wait()

    def _listen(self, address: str, fingerprint: str) -> tuple[socket.socket, Endpoint]:
        listener = listen(*self._listen_on, address)
        host, port = listener.getsockname()[:2]
        instead = "" if port == self._listen_on[1] else f" instead of {self._listen_on[1]}"
        logger.info("listening for other agents at %s, TCP port %d%s", host, port, instead)
        is_at_serf_address = host in (*ALL_ADDRESSES, address)
        return listener, Endpoint(port, self._token, fingerprint, "" if is_at_serf_address else host)

    def _update_links(self, view: ClusterView) -> None:
        unlisted = self._links.keys() - view.peers.keys()
        self._unlisted_s = {node: self._unlisted_s.get(node, monotonic()) for node in unlisted}
        for node, link in list(self._links.items()):
            if view.peers.get(node) == link.peer or (node in unlisted and self._keeps_unlisted(node)):
                is_temporary = node in view.non_voters or self._node in view.non_voters
                link.close_if_idle(_NON_VOTER_IDLE_S if is_temporary else IDLE_S)
            else:
                link.close()
                del self._links[node]
        for node, peer in view.peers.items():
            if node not in self._links:
                self._links[node] = Link(peer, self._client_context, self._tasks)
        self._unlinked = view.unlinked.difference(self._links)
        self._non_voters = view.non_voters

    def _keeps_unlisted(self, node: str) -> bool:
        """Whether to keep the link to an agent that Serf no longer lists.

        While Serf restarts, here or on that node, it knows no members, has left the cluster, or lacks the
        tag. That is when the link is needed most: it alone carries the renewals of a lease.
        """
        is_recent = monotonic() < self._unlisted_s[node] + _UNLISTED_KEPT_S
        return is_recent and node not in self._non_voters and not self._links[node].has_failed

    async def _accept_agents(self, listener: socket.socket, context: ssl.SSLContext) -> None:
        permits = asyncio.Semaphore(_MAX_UNAUTHENTICATED)
        with listener:
            while True:
                await permits.acquire()
                self._tasks.create_task(self._serve_agent(await _accept(listener), context, permits))

    async def _serve_agent(
        self, sock: socket.socket, context: ssl.SSLContext, permits: asyncio.Semaphore
    ) -> None:
        """Authenticate another agent, release the permit for its handshake, and answer its messages."""
        with contain_errors(*PEER_ERRORS):
            try:
                connection = await authenticate_peer(sock, self._token, context)
            finally:
                permits.release()
            with closing(connection):
                while True:
                    number, message = await connection.receive()
                    self._answer(message, partial(connection.send, number))
                    await connection.drain()
                    await asyncio.sleep(0)  # a peer with many buffered messages must not starve the others

    # Processes of this node

    async def _serve_process(self, sock: socket.socket) -> None:
        """Send the messages of a local process to the voters, and forward their answers to the process."""

        def forward(number: int, node: str, answer: bytes | None) -> None:
            connection.send(number, pack([node, answer]))

        with contain_errors(*PEER_ERRORS):
            connection = Connection(*await asyncio.open_unix_connection(sock=sock))
            with closing(connection), ExitStack() as subscriptions:
                while True:
                    number, data = await connection.receive()
                    nodes, message = msgpack.unpackb(data)
                    if nodes is None:
                        self._offload(self._directory_thread, partial(self._directory.announce, message))
                    elif message.startswith(SUBSCRIBE):
                        reply = partial(forward, number, self._node)
                        subscriptions.enter_context(self._subscribers.subscribed(message, reply))
                    elif nodes:
                        self._ask_nodes(nodes, message, partial(forward, number))
                    else:
                        self._ask_all(message, partial(forward, number))
                    await asyncio.sleep(0)  # a process with many buffered messages must not starve the others

    def _ask_all(self, message: bytes, forward: Callable[[str, bytes | None], None]) -> None:
        """Send a message to all voters.

        If no majority can be reached directly, this node's voter is asked only after another voter has
        answered. The other voters then get the message by Serf, which is slower. Without this delay, every
        candidate would get its own vote first, and the vote would split; see `SerfNetwork.ask`.
        """
        links = {node: link for node, link in self._links.items() if node not in self._non_voters}
        others = [*links, *self._unlinked]
        is_own_deferred = 2 * sum(link.is_responsive for link in links.values()) < len(others)

        def on_answer(node: str, answer: bytes | None) -> None:
            nonlocal is_own_deferred
            forward(node, answer)
            if answer and is_own_deferred:
                is_own_deferred = False
                self._answer(message, partial(forward, self._node))

        for node in others:
            self._ask_peer(node, message, partial(on_answer, node))
        if not is_own_deferred:
            self._answer(message, partial(forward, self._node))

    def _ask_nodes(
        self, nodes: list[str], message: bytes, forward: Callable[[str, bytes | None], None]
    ) -> None:
        for node in nodes:
            if node == self._node:
                continue
            if node not in self._links or not self._links[node].is_responsive:
                self._poll_now.set()  # its agent may have restarted, with a new token
            self._ask_peer(node, message, partial(forward, node))
        if self._node in nodes:
            self._answer(message, partial(forward, self._node))

    def _ask_peer(self, node: str, message: bytes, on_answer: Callable[[bytes | None], None]) -> None:
        """Send a message to another agent. `on_answer(None)` makes the process fall back to Serf at once."""
        link = self._links.get(node)
        if link is None or link.seems_lost:
            on_answer(None)
        if link is not None:
            link.ask(message, on_answer)  # a late direct answer still counts

    # This node's answers

    def _answer(self, message: bytes, reply: Callable[[bytes], object]) -> None:
        """Call `reply` with this node's answer to a message, or with empty bytes if there is no answer.

        A message about many roles is answered in a background thread. Other messages to the voter are
        answered on the event loop, because switching threads takes longer than most answers. A slow disk
        therefore delays all connections, and the senders fall back to Serf.
        """
        if message.startswith(ASK_STATUS):
            node = message.removeprefix(ASK_STATUS)
            self._offload(self._directory_thread, partial(self._directory.status_of, node), reply)
        elif is_about_many(message):
            self._offload(self._bulk_thread, partial(self._bulk_voter.answer, message), reply)
        else:
            reply(self._voter.answer(message))

    def _offload(
        self,
        thread: "_BackgroundThread",
        work: Callable[[], bytes | None],
        reply: Callable[[bytes], object] = lambda answer: None,
    ) -> None:
        """Run `work` in a thread. `reply` gets the result, or empty bytes if `work` fails or is dropped."""

        async def run() -> None:
            answer = await thread.run(work) if thread.unfinished <= _MAX_QUEUED else None
            reply(answer or b"")

        self._tasks.create_task(run())


class _BackgroundThread:
    """Runs blocking calls for the event loop, one after the other."""

    def __init__(self, name: str) -> None:
        self._executor = ThreadPoolExecutor(max_workers=1, thread_name_prefix=name)
        self.unfinished = 0

    async def run(self, work: Callable[[], T]) -> T | None:
        """Return the result of `work`, or None after a SerfError or a bug."""
        result = None
        self.unfinished += 1
        with contain_errors(SerfError):
            result = await asyncio.get_running_loop().run_in_executor(self._executor, work)
        self.unfinished -= 1
        return result

    def stop(self, then: Callable[[], None] | None = None) -> None:
        """Let the thread finish its call, run `then` and exit. Does not wait: Serf or a disk may hang."""
        if then is not None:
            with suppress(RuntimeError):  # the interpreter is exiting, or cannot start a thread
                self._executor.submit(then)
        self._executor.shutdown(wait=False)


class _LazyVoter:
    """A voter for a single thread, which opens the ledger when the first message arrives."""

    def __init__(self, open_voter: Callable[[], Voter]) -> None:
        self._open_voter = open_voter
        self._voter: Voter | None = None

    def answer(self, message: bytes) -> bytes:
        with suppress(LedgerError):  # the agent's other voter, which answers Serf's queries, logs the error
            if self._voter is None:
                self._voter = self._open_voter()
            return self._voter.answer(message, REPLY_BYTES) or b""
        return b""


async def _accept(listener: socket.socket) -> socket.socket:
    listener.setblocking(False)
    while True:
        try:
            sock, _ = await asyncio.get_running_loop().sock_accept(listener)
        except OSError:  # for example, too many open files
            await asyncio.sleep(_ACCEPT_RETRY_S)
        else:
            return sock

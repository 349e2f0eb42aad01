"""The direct way between voters: agents pass messages to each other by TLS, instead of by Serf's gossip.

    command, library ── unix socket ── agent of this node ──┬── TLS ── agent of another voter
                                                            └── TLS ── agent of another voter

Each agent sets a tag in Serf with its port, the fingerprint of its certificate and a token; certificate and
token are new at each start. An agent that connects sends a hash of the token, checks the fingerprint, and
shows the token itself. So the nodes that see the tags of Serf's members can talk to the voters, and no
others: the same as by Serf queries.

A message may get lost here, as in Serf. If a connection fails or its reader is too slow, messages are
dropped. The process that asked sends them by Serf as well (see `direct.py`).
"""

import hmac
import os
import select
from collections.abc import Callable, Generator, Mapping
from contextlib import suppress
from functools import partial
from typing import Protocol

import msgpack

from polity_cli.errors import LedgerError, SerfError, Unfit
from polity_cli.serf.client import SerfClient
from polity_cli.system.log import logger, report_bug
from polity_cli.transport.direct import AgentLink
from polity_cli.transport.directory import ASK_STATUS, Directory, Seen
from polity_cli.transport.endpoint import Endpoint
from polity_cli.transport.link import HELLO_TIMEOUT_S, Link, knock, prepare
from polity_cli.transport.listener import EVERYWHERE, listen, listen_locally
from polity_cli.transport.loop import Channel, Conversation, Loop
from polity_cli.transport.tls import SECRET_BYTES, as_text, client_context, server_context
from polity_cli.transport.worker import Worker
from polity_cli.wire.codec import is_about_many
from polity_cli.wire.fields import pack
from polity_cli.wire.frames import REPLY_BYTES


class Voter(Protocol):
    def answer(self, message: bytes, reply_bytes: int) -> bytes | None: ...


_LOOK_EVERY_S = 5.0
_MAX_STRANGERS = 64
"""Connections at a time that have not shown the token yet. The kernel lets a few more wait."""
_FULL_S = 0.01
_MAX_WAITING = 100
"""How many messages may wait for a worker thread. More are dropped."""


class Exchange:
    """Answers other agents, and passes messages between them and the processes of this node.

    `open_voter` opens the voter that answers; each thread that needs one calls it. `listen_on` is a host and
    a port; without a host this listens where Serf shows the node.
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
    ) -> None:
        self._node = node
        self._path = path
        self._voter = _Voter(open_voter)
        self._patient_voter = _Voter(open_voter)
        self._patient_thread = Worker("exchange-many-roles")
        self._listen_on = listen_on
        self._token = as_text(os.urandom(SECRET_BYTES))
        self._client_context = client_context()
        self._directory = Directory(connect, namespace, node)
        self._directory_thread = Worker("exchange-directory")
        self._own: Endpoint | None = None
        self._address: str | None = None
        """Where Serf showed this node when this began to listen."""
        self._listener: Channel | None = None
        self._links: dict[str, Link] = {}
        self._unlinked: frozenset[str] = frozenset()
        self._loop = Loop()

    def stop(self) -> None:
        """End all connections. Does not wait for that."""
        self._loop.call(self._loop.stop)

    def run(self) -> None:
        """Work until `stop` is called in another thread."""
        try:
            self._server_context, self._fingerprint = server_context()
            self._begin()
            self._loop.run()
        except (OSError, Unfit) as error:
            hint = f"; {error.hint}" if isinstance(error, Unfit) and error.hint else ""
            logger.warning(
                f"no direct connections to other voters, so messages travel by Serf: {error}{hint}"
            )
        except Exception:  # noqa: BLE001 - the agent can do without this
            report_bug()
            logger.warning(
                "messages to other voters travel by Serf until this agent is restarted, because of a bug"
            )
        finally:
            self._loop.close()
            self._directory_thread.call(self._directory.close)
            self._directory_thread.stop()
            self._patient_thread.stop()

    def _begin(self) -> None:
        """Serve the processes of this node, unless another agent does. This one takes over later."""
        try:
            AgentLink(self._path).close()
        except OSError:
            self._loop.start(listen_locally(self._path), self._accept(self._serve_process))
            self._look()
        else:
            self._loop.call_later(_LOOK_EVERY_S, self._begin)

    def _look(self, *, is_regular: bool = True) -> None:
        """Ask Serf for the other agents, in another thread. With `is_regular`, do so again later."""

        def look() -> None:
            seen = None
            try:
                with suppress(SerfError):
                    seen = self._directory.look(self._own)
            finally:  # look again later, even after a bug
                self._loop.call(lambda: self._take(seen, is_regular))

        self._directory_thread.call(look)

    def _take(self, seen: Seen | None, is_regular: bool) -> None:
        """Update the links, and listen where Serf shows this node."""
        if seen is not None:
            self._set_links(seen.places, seen.unlinked)
            if seen.address != self._address:
                self._listen(seen.address)
                self._look(is_regular=is_regular)  # sets the tag
                return
        if is_regular:
            self._loop.call_later(_LOOK_EVERY_S, self._look)

    def _listen(self, address: str) -> None:
        if self._listener is not None:
            self._listener.close()
        listener = listen(*self._listen_on, address)
        host, port = listener.getsockname()[:2]
        is_elsewhere = host not in (*EVERYWHERE, address)
        self._address = address
        self._own = Endpoint(port, self._token, self._fingerprint, host if is_elsewhere else "")
        self._listener = self._loop.start(listener, self._accept(self._serve_agent))
        instead = "" if port == self._listen_on[1] else f" instead of {self._listen_on[1]}"
        logger.warning(f"listening for other agents at {host}, TCP port {port}{instead}")

    def _set_links(self, places: Mapping[str, tuple[str, Endpoint]], unlinked: frozenset[str]) -> None:
        for node, link in list(self._links.items()):
            # A Serf agent that restarts shows no place until the agent beside it has set that again.
            if places.get(node) == link.place or (node in unlinked and link.responds):
                link.close_if_idle()
            else:
                link.close()
                del self._links[node]
        for node, place in places.items():
            if node not in self._links:
                self._links[node] = Link(place, self._client_context, self._loop)
        self._unlinked = unlinked - self._links.keys()

    def _accept(self, serve: Conversation) -> Conversation:
        """Return the conversation of a listener, which begins another one with each client."""

        def accept(listener: Channel) -> Generator[int, None, None]:
            strangers: list[Channel] = []
            while True:
                strangers = [it for it in strangers if not (it.is_open or it.is_closed)]
                if len(strangers) >= _MAX_STRANGERS:
                    yield from listener.pause(_FULL_S)
                    continue
                try:
                    connection, _ = yield from listener.when_ready(listener.socket.accept)
                except OSError:  # for example if this process has too many files open
                    yield from listener.pause(1.0)
                    continue
                strangers.append(self._loop.start(connection, serve))
                self._loop.call_later(HELLO_TIMEOUT_S, strangers[-1].close_unless_open)

        return accept

    def _serve_agent(self, channel: Channel) -> Generator[int, None, None]:
        """Answer another agent if it knows the token."""
        prepare(channel.socket)
        knocked = yield from channel.receive(SECRET_BYTES)
        if not hmac.compare_digest(knocked, knock(self._token)):
            return
        yield from channel.start_tls(self._server_context, server_side=True)
        _, token = yield from channel.read(2 * SECRET_BYTES)
        if not hmac.compare_digest(token, self._token.encode()):
            return
        channel.open()
        while True:
            number, message = yield from channel.read()
            self._answer(message, partial(channel.send, number))
            if channel.has_unread:
                yield select.EPOLLOUT  # now it is the turn of the other connections
            while channel.has_unsent:
                yield select.EPOLLOUT

    # Processes of this node

    def _serve_process(self, channel: Channel) -> Generator[int, None, None]:
        """Send the messages of a process to all voters, or to some, and return their answers."""

        def pass_on(number: int, node: str, answer: bytes | None) -> None:
            channel.send(number, pack([node, answer]))

        channel.open()
        while True:
            number, data = yield from channel.read()
            nodes, message = msgpack.unpackb(data)
            if nodes is None:
                self._announce(message)
            else:
                self._ask(nodes, message, partial(pass_on, number))

    def _ask(self, nodes: list[str], message: bytes, pass_on: Callable[[str, bytes | None], None]) -> None:
        """Send a message to the voters on `nodes`, or to all if that is empty.

        If few others answer directly, this node's own voter comes last. Serf's queries reach the others
        later, and then each of several candidates would have its own node's vote, and none enough of the
        others; see `SerfNetwork.ask`.
        """

        def ask_own() -> None:
            self._answer(message, partial(pass_on, self._node))

        last = [] if nodes or self._reaches_majority() else [ask_own]

        def on_answer(node: str, answer: bytes | None) -> None:
            pass_on(node, answer)
            if answer and last:
                last.pop()()

        links = (self._links.get(node) for node in nodes if node != self._node)
        if not all(link and link.responds for link in links) and not self._directory_thread.waiting:
            self._look(is_regular=False)  # an agent may have restarted, with another token
        for node in nodes or [*self._links, *self._unlinked]:
            link = self._links.get(node)
            if link is not None:
                if link.seems_lost:
                    pass_on(node, None)  # the process asks by Serf at once; a direct answer still counts
                link.ask(message, partial(on_answer, node))
            elif node != self._node:
                pass_on(node, None)
        if self._node in nodes or (not nodes and not last):
            ask_own()

    def _reaches_majority(self) -> bool:
        others = len(self._links) + len(self._unlinked)
        return 2 * sum(link.responds for link in self._links.values()) >= others

    def _announce(self, message: bytes) -> None:
        def announce() -> None:
            with suppress(SerfError):
                self._directory.announce(message)

        if self._directory_thread.waiting < _MAX_WAITING:
            self._directory_thread.call(announce)

    def _answer(self, message: bytes, pass_on: Callable[[bytes], object]) -> None:
        """Pass this node's answer on, which is empty if there is none.

        A message about many roles is answered in another thread. Other messages are answered in this one,
        because a change of threads takes longer than most answers. So a slow disk delays all connections, and
        the senders then ask by Serf.
        """

        def answer_patiently() -> None:
            answer = self._patient_voter.answer(message)
            self._loop.call(lambda: pass_on(answer))

        def tell_status() -> None:
            status = b""
            with suppress(SerfError):
                status = self._directory.status_of(message.removeprefix(ASK_STATUS))
            self._loop.call(lambda: pass_on(status))

        if message.startswith(ASK_STATUS):
            if self._directory_thread.waiting < _MAX_WAITING:
                self._directory_thread.call(tell_status)
            else:
                pass_on(b"")
        elif not is_about_many(message):
            pass_on(self._voter.answer(message))
        elif self._patient_thread.waiting < _MAX_WAITING:
            self._patient_thread.call(answer_patiently)
        else:
            pass_on(b"")


class _Voter:
    """Answers messages in one thread, which opens the ledger with the first one."""

    def __init__(self, open_voter: Callable[[], Voter]) -> None:
        self._open = open_voter
        self._voter: Voter | None = None

    def answer(self, message: bytes) -> bytes:
        with suppress(LedgerError):  # the voter that answers by Serf reports it
            if self._voter is None:
                self._voter = self._open()
            return self._voter.answer(message, REPLY_BYTES) or b""
        return b""

"""Decides whom the agent asks for a local process, when it asks its own voter, and when it gives up.

These rules have no clock, randomness or I/O. The agent and the simulator each give them a `RouterHost`.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Protocol

from polity_cli.core.consensus.messages import AskEnd, Beat, Fetch, Stand
from polity_cli.core.transport.agent_link import NOTICE
from polity_cli.core.transport.exchange.answering import is_read_request
from polity_cli.core.transport.exchange.link import Link
from polity_cli.core.transport.exchange.silence import Notices, ReplyTimer, WaitingProcess
from polity_cli.core.transport.questions import QUESTION
from polity_cli.core.wire.codec import is_kind
from polity_cli.core.wire.fields import pack

type _Forward = Callable[[str, bytes | None], None]
"""Passes a node's name and its answer to the local process that asked.

None means that the node cannot be reached, so the process should try another route, such as Serf. Empty bytes
mean that there is no answer, for example because the node is overloaded.
"""
_MAX_UNANSWERED = 32
"""The limit on pending status requests, which reserves half of a link's window for heartbeats."""


class RouterHost(Protocol):
    """Knows the other nodes, and carries the messages. `Exchange` documents the methods."""

    def voters(self) -> Iterable[str]: ...
    def link(self, node: str) -> Link | None: ...
    def heartbeat_link(self, node: str) -> Link | None: ...
    def answer(self, message: bytes, reply: Callable[[bytes], object]) -> None: ...
    def poll_for_new_tag(self, node: str) -> bool: ...
    def after_poll(self, node: str, ask: Callable[[], None]) -> None: ...
    def investigate(self, node: str) -> None: ...


def defers_own_vote(links: Sequence[Link | None]) -> bool:
    """Return whether to ask this node's voter only after another has answered, given the links to the others.

    If no majority can be reached directly, the other voters get the message by Serf, which is slower. Every
    candidate would then get its own vote first, and the vote would split; see `SerfNetwork.ask`.
    """
    return 2 * sum(link.is_responsive for link in links if link is not None) < len(links)


class RequestRouter:
    """Routes the requests of all processes on `node`. `own_timer` times the replies of that node's voter."""

    def __init__(self, node: str, host: RouterHost, own_timer: ReplyTimer, notices: type[Notices]) -> None:
        self._node = node
        self._host = host
        self._own_timer = own_timer
        self._notices = notices(self._why_overdue)
        self._heartbeat_notices = notices(self._heartbeat_link_fault)

    def route(self, process: WaitingProcess, number: int, nodes: list[str], message: bytes) -> None:
        """Send a request to `nodes`, or else to all known voters, and forward the answers to `process`."""
        forward = partial(process.send, number)
        if is_kind(message, Beat) or message.startswith(QUESTION):
            for node in nodes:
                self._ask_over_heartbeat_link(process, node, message, forward)
        elif not nodes or (self._node in nodes and is_kind(message, Stand)):
            others = [node for node in nodes or self._host.voters() if node != self._node]
            self._ask_all(process, number, others, message)
        else:
            for node in nodes:
                if self._host.poll_for_new_tag(node) and (
                    is_kind(message, AskEnd) or is_kind(message, Fetch)
                ):
                    self._host.after_poll(node, partial(self._ask, process, node, message, forward))
                else:
                    self._ask(process, node, message, forward)

    def forget(self, process: WaitingProcess) -> None:
        """Send no more notices to a process that has disconnected."""
        self._notices.forget(process)
        self._heartbeat_notices.forget(process)

    def _ask_all(self, process: WaitingProcess, number: int, others: list[str], message: bytes) -> None:
        """Ask `others` and this node's voter, and notify the process after the last answer."""
        is_own_deferred = defers_own_vote([self._host.link(node) for node in others])
        # A deferred voter may never be asked, so the process must not wait for its answer.
        silent = set(others) if is_own_deferred else {self._node, *others}

        def on_answer(node: str, answer: bytes | None) -> None:
            nonlocal is_own_deferred
            process.send(number, node, answer)
            silent.discard(node)
            if answer and is_own_deferred:
                is_own_deferred = False
                silent.add(self._node)
                self._ask(process, self._node, message, on_answer)
            elif not silent:
                process.send(NOTICE, "", pack([number]))

        for node in others:
            self._host.poll_for_new_tag(node)
            self._ask(process, node, message, on_answer)
        if not is_own_deferred:
            self._ask(process, self._node, message, on_answer)

    def _ask(self, process: WaitingProcess, node: str, message: bytes, forward: _Forward) -> None:
        """Send a message to one voter. Forwarding None makes the process fall back to Serf at once."""

        def on_answer(answer: bytes | None) -> None:
            self._notices.settle(process, node)
            if answer is None and is_kind(message, Fetch):
                self._host.investigate(node)
            forward(node, answer)

        self._notices.expect(process, node)
        if node == self._node:
            self._host.answer(message, self._own_timer.timed(on_answer))
        elif (link := self._host.link(node)) is None or (link.is_clogged and is_read_request(message)):
            on_answer(None)
        else:
            if link.seems_lost:
                forward(node, None)  # a late direct answer still counts
            link.ask(message, on_answer)

    def _ask_over_heartbeat_link(
        self, process: WaitingProcess, node: str, message: bytes, forward: _Forward
    ) -> None:
        """Send a heartbeat or a status request over the link that never waits for a commit."""

        def on_answer(answer: bytes | None) -> None:
            self._heartbeat_notices.settle(process, node)
            forward(node, answer)

        main, link = self._host.link(node), self._host.heartbeat_link(node)
        if node == self._node:
            self._host.answer(message, partial(forward, node))
        elif main is None or link is None or not (main.may_connect or main.is_connected):
            forward(node, None)
        elif link.is_clogged:
            forward(node, b"")
        elif link.unanswered >= _MAX_UNANSWERED and message.startswith(QUESTION):
            # None would make the process connect directly, which would burden a slow peer with a handshake.
            forward(node, b"" if link.is_late else None)
        else:
            self._heartbeat_notices.expect(process, node)
            link.ask(message, on_answer)

    def _why_overdue(self, node: str) -> str:
        if node == self._node:
            return self._own_timer.fault()
        link = self._host.link(node)
        return "" if link is None else link.why_overdue()

    def _heartbeat_link_fault(self, node: str) -> str:
        """Return a link's fault even before it delays a reply. The holder decides how long to wait."""
        link = self._host.heartbeat_link(node)
        return "" if link is None else link.fault()

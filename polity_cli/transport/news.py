"""Lets the agent wake the processes of its node when a role or its queue changes.

A process subscribes on the agent's socket. The agent replies at once, and again after each change. A reply
carries no data, so the process then reads the role itself. Of the waiters for a role the agent wakes only the
first, because the others could not get the role anyway.
"""

import select
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from time import monotonic, sleep

from polity_cli.consensus.places import KEY_LENGTH, Place, key_of
from polity_cli.transport.access import AgentAddress
from polity_cli.transport.direct import AgentLink

SUBSCRIBE = b"news of "
_NEWS = b"!"
_RETRY_S = 1.0


class Subscribers:
    """The agent's side. Belongs to the thread of its event loop."""

    def __init__(self) -> None:
        self._ranks: dict[bytes, dict[Callable[[bytes], object], bytes]] = defaultdict(dict)
        """By the key of a role: how to reply to each subscriber, and its rank if it is a waiter."""

    @contextmanager
    def subscribed(self, request: bytes, reply: Callable[[bytes], object]) -> Iterator[None]:
        request = request.removeprefix(SUBSCRIBE)
        key, rank = request[:KEY_LENGTH], request[KEY_LENGTH:]
        self._ranks[key][reply] = rank
        reply(_NEWS)
        try:
            yield
        finally:
            del self._ranks[key][reply]
            if not self._ranks[key]:
                del self._ranks[key]
            elif rank:
                self.notify(key)  # another waiter may be the first now

    def has_any(self, key: bytes) -> bool:
        """Whether `notify` would wake a process. Any thread may call this."""
        return key in self._ranks

    def notify(self, key: bytes) -> None:
        ranks = self._ranks.get(key, {})
        first = min(filter(None, ranks.values()), default=b"")
        for reply, rank in list(ranks.items()):
            if rank in (b"", first):
                reply(_NEWS)


class Subscription:
    """A process's side. It works without an agent too, but then nothing ends a wait early.

    A waiter passes its `place`, and the further `seats` of its role.
    """

    def __init__(
        self,
        agent: AgentAddress | str,
        node: str,
        role: str,
        place: Place | None = None,
        seats: Sequence[str] = (),
    ) -> None:
        rank = "" if place is None else f"{place.priority:08}{place.ticket:020}{place.number:08}"
        self._requests = [SUBSCRIBE + (key_of(name) + rank).encode() for name in (role, *seats)]
        self._agent = agent
        self._node = node
        self._link: AgentLink | None = None
        self._retry_at_s = 0.0
        self.is_served = False
        """Whether an agent has confirmed the subscription. Agents of earlier versions do not."""

    def wait(self, timeout_s: float) -> bool:
        """Sleep until the agent has news, but for `timeout_s` at most. Returns True if it has."""
        if self._link is None and monotonic() >= self._retry_at_s:
            self._retry_at_s = monotonic() + _RETRY_S
            with suppress(OSError):
                self._link = AgentLink(self._agent)
                for request in self._requests:
                    self._link.ask(request, [self._node])
        if self._link is None or not self._link.is_open:
            self.close()
            sleep(timeout_s)
            return False
        readable = select.poll()
        readable.register(self._link, select.POLLIN)
        readable.poll(1000 * timeout_s)
        has_news = False
        while (reply := self._link.next()) is not None:
            has_news = self.is_served = reply[2] == _NEWS
        return has_news

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
        self._link, self.is_served = None, False

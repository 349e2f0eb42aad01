"""Lets the agent notify local processes when a role or its queue changes.

A process subscribes on the agent's socket. The agent replies immediately, and again after each change; the
process then reads the role itself. Only the first local waiter for a role is notified, because the others
could not get the role anyway. A waiter also receives the new term and holder, so that it does not have to
query the voters while it is far back in the queue.
"""

import os
import select
import threading
import weakref
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from math import inf
from typing import override

from polity_cli.core.consensus.messages import Announce
from polity_cli.core.consensus.places import KEY_LENGTH, Place, key_of
from polity_cli.core.consensus.tenure import MAX_TERM
from polity_cli.core.transport.access import AgentAddress
from polity_cli.core.transport.agent_link import AgentLink, unread_replies
from polity_cli.core.transport.announcements import decode_announcement
from polity_cli.system.clock import DAY_S, backoff_s, monotonic
from polity_cli.system.stop import Stop, Wakeup

SUBSCRIBE = b"news of "
_CANCEL = SUBSCRIBE + b"no more "
"""Cancels the subscription whose request number follows. The agent does not reply."""
_ALL_ROLES = b"*" * KEY_LENGTH
"""The key of a subscription to all announcements."""
ANY_ROLE = ""
"""Stands for all roles in an `AnnouncementSubscription`."""
_NOTIFICATION_PREFIX = b"!"
_MAX_SUBSCRIPTIONS_PER_CONNECTION = 4096
"""The limit per connection."""
_RETRY_S = 1.0, 10.0
"""The first and longest reconnect delays.

An agent restarts within a second, but nodes with hooks never have one, and each attempt costs a call to Serf.
"""

type Reply = Callable[[bytes], object]


class Subscribers:
    """The agent's registry of subscriptions. Use it only from the event loop's thread."""

    def __init__(self) -> None:
        self._ranks: dict[bytes, dict[Reply, bytes]] = defaultdict(dict)
        """For each role key, maps each subscriber's reply function to its rank (empty for non-waiters)."""

    @contextmanager
    def of_connection(self) -> Iterator[Callable[[int, bytes, Reply], None]]:
        """Yield a handler for one connection's numbered requests, and cancel its subscriptions on exit."""
        cleanups: dict[bytes, ExitStack] = {}

        def handle(number: int, request: bytes, reply: Reply) -> None:
            is_cancel = request.startswith(_CANCEL)
            name = request.removeprefix(_CANCEL) if is_cancel else b"%d" % number
            cleanups.pop(name, ExitStack()).close()
            if is_cancel:
                return
            if len(cleanups) < _MAX_SUBSCRIPTIONS_PER_CONNECTION:
                cleanups.setdefault(name, ExitStack()).enter_context(self.subscribed(request, reply))
            else:
                reply(b"")

        try:
            yield handle
        finally:
            for cleanup in cleanups.values():
                cleanup.close()

    @contextmanager
    def subscribed(self, request: bytes, reply: Reply) -> Iterator[None]:
        request = request.removeprefix(SUBSCRIBE)
        key, rank = request[:KEY_LENGTH], request[KEY_LENGTH:]
        self._ranks[key][reply] = rank
        reply(_NOTIFICATION_PREFIX)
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
        return key[:KEY_LENGTH] in self._ranks

    def announce(self, message: bytes) -> None:
        """Pass an announcement to the subscribers of all roles."""
        for reply in list(self._ranks.get(_ALL_ROLES, ())):
            reply(_NOTIFICATION_PREFIX + message)

    def notify(self, notification: bytes) -> None:
        """Wake the subscribers of a role, given by `places.key_of` or `places.news_of`."""
        key, tenure = notification[:KEY_LENGTH], notification[KEY_LENGTH:]
        ranks = self._ranks.get(key, {})
        first = min(filter(None, ranks.values()), default=b"")
        for reply, rank in list(ranks.items()):
            if rank in (b"", first):
                reply(_NOTIFICATION_PREFIX + tenure if rank else _NOTIFICATION_PREFIX)


class Subscription:
    """The roles that one thread follows. The agent has confirmed those in `served`."""

    def __init__(self, place: Place | None = None) -> None:
        self._node = place and place.node
        self._rank = f"{place.priority:08}{place.ticket:020}{place.number:08}" if place else ""
        self.numbers: dict[str, int] = {}
        """For each role, the number of its request on the present connection."""
        self.served: set[str] = set()
        self.changed: dict[str, int] = {}
        """The newest term of each changed role; MAX_TERM if it is unknown, or this node holds the role."""
        self.wakeup = Wakeup()

    def request(self, role: str) -> bytes:
        return SUBSCRIBE + (key_of(role) + self._rank).encode()

    def hear(self, role: str, notification: bytes) -> None:
        term, _, holder = (
            notification.removeprefix(_NOTIFICATION_PREFIX).decode(errors="replace").partition(" ")
        )
        newest_term = int(term) if term.isdecimal() and holder != self._node else MAX_TERM
        self.served.add(role)
        self.changed[role] = max(newest_term, self.changed.get(role, 0))


class AnnouncementSubscription(Subscription):
    """A subscription to ANY_ROLE, for which the agent passes on every announcement that it receives.

    ANY_ROLE itself counts as changed when the subscription begins or is lost, because announcements may have
    been missed.
    """

    @override
    def request(self, role: str) -> bytes:
        return SUBSCRIBE + _ALL_ROLES

    @override
    def hear(self, role: str, notification: bytes) -> None:
        if notification == _NOTIFICATION_PREFIX:
            super().hear(role, notification)
            return
        message = decode_announcement(notification.removeprefix(_NOTIFICATION_PREFIX))
        if isinstance(message, Announce) and message.role:
            self.changed[message.role] = max(message.tenure.term, self.changed.get(message.role, 0))


class News:
    """Multiplexes all subscriptions of a process over one connection to the agent. Thread-safe.

    It has no thread, because `polity run` forks its watchdog after it has waited. One of the waiting threads
    reads for all, and another one takes over when the reader returns.
    """

    def __init__(self, agent: AgentAddress, node: str) -> None:
        self._agent = agent
        self._node = node
        self._lock = threading.Lock()
        self._link: AgentLink | None = None
        self._event_fd = -1
        """An eventfd(2) that interrupts the reader."""
        self._retry_at_s = 0.0
        self._failures = 0
        self._subscriptions: set[Subscription] = set()
        self._requests: dict[int, tuple[Subscription, str]] = {}
        self._waiting: set[Subscription] = set()
        self._reader: Subscription | None = None

    def subscribe(self, subscription: Subscription, role: str) -> None:
        with self._lock:
            self._subscriptions.add(subscription)
            subscription.numbers[role] = 0
            self._send(subscription, role)

    def unsubscribe(self, subscription: Subscription, role: str) -> None:
        with self._lock:
            subscription.served.discard(role)
            subscription.changed.pop(role, None)
            self._cancel([subscription.numbers.pop(role, 0)])

    def cancel(self, subscription: Subscription) -> None:
        with self._lock:
            if subscription in self._subscriptions:
                self._subscriptions.remove(subscription)
                self._cancel(subscription.numbers.values())

    def _cancel(self, numbers: Iterable[int]) -> None:
        if self._link is not None:
            self._link.close_if_broken()  # a send that waits under this lock would delay all holders
        for number in numbers:
            if self._requests.pop(number, None) and self._link is not None and self._subscriptions:
                self._link.ask(_CANCEL + b"%d" % number, [self._node])
        if self._link is not None and not (self._subscriptions and self._link.is_open):
            self._disconnect()

    def wait(self, subscription: Subscription, timeout_s: float, stop: Stop) -> dict[str, int]:
        """Wait for a notification or the loss of the agent, and return the changed roles."""
        until_s = monotonic() + timeout_s
        self._connect()
        link = self._link
        with stop.waking(partial(self._wake, subscription)), self._queued(subscription):
            while True:
                with self._lock:
                    self._reader = self._reader or subscription
                is_over = subscription.changed or stop.is_set() or self._link is not link
                left_s = (
                    0.0 if is_over else max(0.0, min(until_s - monotonic(), DAY_S))
                )  # poll(2) has a limit
                if self._reader is subscription and link is not None:
                    self._read(link, left_s)
                else:
                    subscription.wakeup.sleep(left_s)
                if not left_s:
                    break
        with self._lock:
            changed, subscription.changed = subscription.changed, {}
        return changed

    def close_inherited(self) -> None:
        """Close the connection in a forked child, or a dead parent's waiters would stay first in line."""
        self._lock, self._subscriptions = threading.Lock(), set()
        if self._link is not None:
            self._link.close()

    @contextmanager
    def _queued(self, subscription: Subscription) -> Iterator[None]:
        try:
            with self._lock:
                self._waiting.add(subscription)
            yield
        finally:
            with self._lock:
                self._waiting.discard(subscription)
                if self._reader is subscription:
                    self._reader = None
                if self._reader is None and self._waiting and self._link is not None:
                    self._wake(next(iter(self._waiting)))

    def _wake(self, subscription: Subscription) -> None:
        """Wake the subscription's thread. This takes no lock, because `Stop.set` calls it."""
        if self._reader is subscription and self._event_fd >= 0:
            os.eventfd_write(self._event_fd, 1)
        subscription.wakeup.wake()

    def _connect(self) -> None:
        with self._lock:
            if self._link is not None or not self._subscriptions or monotonic() < self._retry_at_s:
                return
            self._retry_at_s = inf  # one thread connects, without the lock: that may take a call to Serf
        link = None
        try:
            with suppress(OSError):
                if self._event_fd < 0:
                    self._event_fd = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
                    # Exit handlers may still use it.
                    weakref.finalize(self, os.close, self._event_fd).atexit = False
                link = AgentLink(self._agent)
        finally:
            with self._lock:
                self._link, self._failures = link, self._failures + 1 if link is None else 0
                self._retry_at_s = monotonic() + backoff_s(max(1, self._failures), *_RETRY_S)
                for subscription in self._subscriptions:
                    for role in subscription.numbers:
                        self._send(subscription, role)
                if link is not None and self._reader is not None:
                    # The reader went to sleep without a connection, so nothing is being read.
                    self._wake(self._reader)

    def _send(self, subscription: Subscription, role: str) -> None:
        if self._link is not None:
            number = subscription.numbers[role] = self._link.ask(subscription.request(role), [self._node])
            self._requests[number] = subscription, role
            if not self._link.is_open:
                self._disconnect()

    def _read(self, link: AgentLink, timeout_s: float) -> None:
        readable = select.poll()
        readable.register(self._event_fd, select.POLLIN)
        with self._lock:
            if link is not self._link:
                return
            readable.register(link, select.POLLIN)
        readable.poll(1000 * timeout_s)
        with self._lock:
            for number, _, answer in unread_replies(link):  # there are none after `_disconnect`
                self._handle_reply(number, answer)
            if link is self._link and not link.is_open:
                self._disconnect()
        with suppress(BlockingIOError):
            os.eventfd_read(self._event_fd)

    def _handle_reply(self, number: int, answer: bytes | None) -> None:
        if number in self._requests and answer and answer.startswith(_NOTIFICATION_PREFIX):
            subscription, role = self._requests[number]
            subscription.hear(role, answer)
            self._wake(subscription)

    def _disconnect(self) -> None:
        assert self._link is not None
        self._link.close()
        self._link, self._requests = None, {}
        if not self._subscriptions:
            self._retry_at_s = 0.0
        for subscription in self._subscriptions:
            # Otherwise a thread that is about to wait would miss the disconnect.
            subscription.changed |= dict.fromkeys(subscription.served, MAX_TERM)
            subscription.served = set()
            self._wake(subscription)

"""Limits the number of connections that an agent accepts, and the memory used by their buffers.

A full port never refuses new connections, because one peer could then lock everyone else out. Instead it
closes a connection from the origin that has the most. An origin is a host, or a user and a process.
"""

import asyncio
import resource
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from weakref import WeakValueDictionary

from polity_cli.system.clock import monotonic
from polity_cli.system.log import logger, occurrence

MAX_BUFFERED_BYTES = 32 << 20
"""The limit for incomplete messages and unread replies, summed over all connections of a port."""
_CHECK_EVERY_BYTES = 2 << 20
_MESSAGES_PER_ITERATION = 64
"""How many messages of one host or user an iteration of the event loop handles, on all connections."""
_GUEST_MESSAGES_PER_S = 4000
"""The rate limit for unprivileged users.

It is enough for continuous handovers, but below a voter's capacity, so that such a user cannot fill the
shared queues.
"""
_EVICTED_SHARE = 1 / 16
"""The fraction of the heaviest origin's connections that is closed at once. Finding the origin takes 1 ms."""
_WANTED_DESCRIPTORS = 8192
"""The soft limit on open files that the agent sets.

It is not the hard limit: commands inherit the soft limit, and some close every possible descriptor.
"""
_RESERVED_DESCRIPTORS = 64
_MIN_CONNECTIONS = 4
_RAISE_LIMIT = (
    f". To allow more, restart `polity agent` with a hard limit of {_WANTED_DESCRIPTORS} open files "
    "(nofile in /etc/security/limits.conf, or LimitNOFILE= in its unit)"
)


def claim_descriptors(wanted: int, share: float, reserved: int = _RESERVED_DESCRIPTORS) -> int:
    """Return how many connections a port may keep: `wanted`, or its `share` of the unreserved descriptors.

    Raises the soft limit of this process first. The shares of all ports must leave room for links.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < (raised := min(hard, _WANTED_DESCRIPTORS)):
        with suppress(OSError, ValueError):  # a sandbox may forbid it
            resource.setrlimit(resource.RLIMIT_NOFILE, (raised, hard))
            soft = raised
    return min(wanted, max(_MIN_CONNECTIONS, int(share * (soft - reserved))))


class PortClient:
    """An accepted connection, tracked by `PortLimit`. `count_bytes` is called when its buffers grow."""

    def __init__(
        self,
        origin: tuple[str, ...],
        permits: asyncio.Semaphore,
        count_bytes: Callable[[int], None],
        is_guest: bool,
    ) -> None:
        self.origin = origin
        self.count_bytes = count_bytes
        self.buffered_bytes: Callable[[], int] = lambda: 0
        self.last_use = False, monotonic()
        """Whether the client has sent a request, and when it last did so or else connected."""
        self._permits = permits
        self._is_guest = is_guest

    async def throttle(self) -> None:
        """Wait until the next request may be handled."""
        self.last_use = True, monotonic()
        await self._permits.acquire()
        loop = asyncio.get_running_loop()
        if self._is_guest:
            loop.call_later(_MESSAGES_PER_ITERATION / _GUEST_MESSAGES_PER_S, self._permits.release)
        else:
            loop.call_soon(self._permits.release)


class PortLimit:
    """Limits a port to `max_clients` connections, logged as `name`. Use it from a single event loop."""

    def __init__(self, name: str, max_clients: int, *, lacks_descriptors: bool = False) -> None:
        self._name = name
        self._hint = _RAISE_LIMIT if lacks_descriptors else ""
        self._max_clients = max_clients
        self._tasks: dict[PortClient, asyncio.Task[object]] = {}
        self._permits: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._unchecked_bytes = 0
        self._evictions = count(1)

    @contextmanager
    def admit(self, *origin: str, is_guest: bool = False) -> Iterator[PortClient]:
        """Register the current task's connection. If it is evicted, the task is cancelled.

        A guest is a local user other than root and the agent's own. Messages from guests are throttled.
        """
        if len(self._tasks) >= self._max_clients:
            clients = sorted(_heaviest(self._tasks, len), key=lambda client: client.last_use)
            for client in clients[: max(1, int(_EVICTED_SHARE * len(clients)))]:
                self._evict(client, f"the limit of {self._max_clients} is reached", self._hint)
        task = asyncio.current_task()
        assert task is not None
        permits = self._permits.setdefault(origin[0], asyncio.Semaphore(_MESSAGES_PER_ITERATION))
        client = PortClient(origin, permits, self._count_bytes, is_guest)
        self._tasks[client] = task
        try:
            yield client
        finally:
            self._tasks.pop(client, None)
            client.buffered_bytes = lambda: 0  # breaks a cycle, so that the buffers are freed at once

    def _count_bytes(self, added: int) -> None:
        self._unchecked_bytes += added
        if self._unchecked_bytes < _CHECK_EVERY_BYTES:
            return
        self._unchecked_bytes = 0
        sizes = {client: size for client in self._tasks if (size := client.buffered_bytes())}
        while sum(sizes.values()) > MAX_BUFFERED_BYTES:
            clients = _heaviest(sizes, lambda clients: sum(map(sizes.__getitem__, clients)))
            client = max(clients, key=sizes.__getitem__)
            del sizes[client]
            self._evict(client, f"their buffers exceed {MAX_BUFFERED_BYTES >> 20} MB")

    def _evict(self, client: PortClient, reason: str, hint: str = "") -> None:
        self._tasks.pop(client).cancel()
        logger.warning(
            "closing one of the %s, because %s; the heaviest client is %s%s",
            self._name,
            reason,
            ", ".join(client.origin),
            hint,
            extra=occurrence(next(self._evictions)),
        )


def _heaviest(clients: Collection[PortClient], weight: Callable[[list[PortClient]], int]) -> list[PortClient]:
    """Return the clients of the heaviest host, or of the heaviest user's heaviest process, including ties."""
    heaviest = list(clients)
    for level in range(1, len(heaviest[0].origin) + 1):
        groups = defaultdict(list)
        for client in heaviest:
            groups[client.origin[:level]].append(client)
        most = max(map(weight, groups.values()))
        heaviest = [*group for group in groups.values() if weight(group) == most]
    return heaviest

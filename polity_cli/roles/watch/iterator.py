"""Implements `Polity.watch` by passing changes from the poller and the outbox to the caller's loop."""

import asyncio
import logging
import weakref
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from concurrent import futures
from contextlib import closing, suppress
from functools import partial
from typing import Self

from polity_cli.core.client.client import Client
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import MAX_TERM, check_role
from polity_cli.core.operations.library_errors import library_errors
from polity_cli.errors import BadInput
from polity_cli.roles.watch.all_roles import AllRoles
from polity_cli.roles.watch.outbox import Outbox, RoleChange
from polity_cli.roles.watch.poller import LastTerm, Poller, Reading, WakeUp, ask_quorum
from polity_cli.system.forks import check_for_fork
from polity_cli.system.stop import Stop
from polity_cli.system.threads import await_threads_before_fork, run_in_thread

CLOSE_TIMEOUT_S = 2.0
"""How long closing waits for the thread.

The thread ends within 0.2 s, unless it is in a call to a Serf agent that hangs.
"""
_SINK = "library"


class Feed:
    """Polls in a background thread, and queues changes until they are consumed. Thread-safe.

    The future `ended` completes when the thread exits.
    """

    def __init__(
        self,
        roles: Collection[str],
        since: Mapping[str, int],
        *,
        every_s: float,
        client: Client,
        node: str,
        log: logging.Logger,
    ) -> None:
        _check(roles, since, every_s)
        self._client = client
        self._all_roles = AllRoles()
        self._outbox = Outbox(None, [_SINK], since)
        self._stop = Stop()
        self._failure: Exception | None = None
        self._async_waiters: set[Callable[[], object]] = set()
        self._follower = client.follow(node, [*map(composed, roles)] or None, self._stop)
        poller = Poller(
            self._outbox,
            WakeUp(self._follower, self._stop),
            node=node,
            roles=roles,
            every_s=every_s,
            ask=self._ask,
            stop=self._stop,
            log=log,
        )
        self.ended = run_in_thread("polity watch", partial(self._run, poller))

    def stop(self) -> None:
        """Interrupt all waiters immediately, and ask the thread to exit."""
        self._stop.set()
        self._notify()

    def abandon(self) -> None:
        """Ask the thread to exit. Takes no lock, because the garbage collector may call this anywhere."""
        self._stop.set()

    def next(self) -> RoleChange:
        check_for_fork()
        with self._outbox.updated:
            while not self._stop.is_set():
                if change := self._pop_change():
                    return change
                self._outbox.updated.wait()
        raise self._failure or StopIteration

    async def next_async(self) -> RoleChange:
        check_for_fork()
        updated = asyncio.Event()
        wake = partial(asyncio.get_running_loop().call_soon_threadsafe, updated.set)
        self._async_waiters.add(wake)
        try:
            while not self._stop.is_set():
                # There is no `await` after a change is dequeued, so cancellation cannot lose it.
                if change := self._pop_change():
                    return change
                await updated.wait()
                updated.clear()
        finally:
            self._async_waiters.discard(wake)
        raise self._failure or StopAsyncIteration

    def _pop_change(self) -> RoleChange | None:
        with self._outbox.updated:
            if change := next(self._outbox.iter_pending(_SINK), None):
                self._outbox.mark_delivered(_SINK, change)
            return change

    def _notify(self) -> None:
        with self._outbox.updated:
            self._outbox.updated.notify_all()
        for wake in self._async_waiters.copy():
            with suppress(RuntimeError):  # the waiter's loop is closed
                wake()

    def _run(self, poller: Poller) -> None:
        try:
            with closing(self._follower):
                poller.run()
        except Exception as error:  # noqa: BLE001 - a bug, which the caller's loop raises
            self._failure = error
        finally:
            self.stop()

    def _ask(self, roles: frozenset[str] | None, last_term: LastTerm) -> Iterator[Reading]:
        with library_errors():
            for reading in ask_quorum(self._client, self._stop, roles, last_term, self._all_roles):
                if reading.role:
                    self._follower.add(reading.role)
                yield reading
                self._notify()  # the poller has saved the reading by now


class Watch:
    """An iterator over `RoleChange` objects, returned by `Polity.watch`.

    Use it with `for` or `async for`. Iteration ends when the watch or its `Polity` is closed. Leaving a
    `with` or `async with` block closes the watch, and so does dropping the last reference to it. Cancelling
    `anext(watch)` does not lose a change.

    Example:
        ```python
        with polity.watch("primary") as changes:
            for change in changes:
                print(change.holder, change.term)
        ```
    """

    def __init__(self, feed: Feed) -> None:
        self._feed = feed
        weakref.finalize(self, feed.abandon)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> RoleChange:
        return self._feed.next()

    def __aiter__(self) -> Self:
        return self

    def __anext__(self) -> Awaitable[RoleChange]:
        # Not a coroutine itself: the traceback of a cancellation would keep the watch alive.
        return self._feed.next_async()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.aclose()

    def close(self) -> None:
        """End the iteration, and wait up to two seconds for the background thread. Safe in any thread."""
        self._feed.stop()
        futures.wait([self._feed.ended], CLOSE_TIMEOUT_S)
        await_threads_before_fork()

    async def aclose(self) -> None:
        """Close the watch as `close` does, without blocking the event loop."""
        self._feed.stop()
        await asyncio.wait([asyncio.wrap_future(self._feed.ended)], timeout=CLOSE_TIMEOUT_S)


def _check(roles: Collection[str], since: Mapping[str, int], every_s: float) -> None:
    example = 'write polity.watch("backup", "primary", since={"backup": 7})'
    if not isinstance(since, Mapping) or not all(isinstance(role, str) for role in (*roles, *since)):
        raise BadInput("each role must be a string, and `since` must map roles to terms", hint=example)
    watched = {composed(check_role(role)) for role in roles}
    for role, term in since.items():
        if composed(check_role(role)) not in watched and watched:
            raise BadInput(f"`since` contains {role}, which is not one of the watched roles", hint=example)
        if type(term) is not int or not 0 <= term <= MAX_TERM:
            raise BadInput(f"`since` has {term!r} for {role}, which is not a term", hint=example)
    if not every_s > 0:
        raise BadInput(f"`every_s` is {every_s}", hint="use a polling interval of more than 0 seconds")

"""Runs the queries of a `Quorum` in a thread of their own, for the event loop of the HTTP server."""

import asyncio
from collections.abc import Awaitable, Callable

from polity_cli.monitoring.http.holding import VALID_S
from polity_cli.monitoring.http.quorum import Quorum
from polity_cli.system.clock import boottime_s
from polity_cli.system.loop import Worker


class QuorumWorker:
    """Runs quorum queries in a worker thread. Set `has_work` to make `serve` call its function."""

    def __init__(self, name: str, quorum: Quorum) -> None:
        self.quorum = quorum
        self.has_work = asyncio.Event()
        self._worker = Worker(name)

    @property
    def has_just_failed(self) -> bool:
        """Whether the next query will probably fail too, so that no client should wait for it."""
        return boottime_s() < self.quorum.failed_s + VALID_S

    async def ask[T](self, query: Callable[..., T], *args: object) -> T | None:
        """Return `query(quorum, *args)`, or None after a failure, which `quorum.problem` then explains."""

        def attempt() -> T | None:
            result = None
            with self.quorum.attempt():
                result = query(self.quorum, *args)
            return result  # noqa: RET504 - the assignment above may fail

        return await self._worker.run(attempt)

    async def serve(self, work: Callable[[], Awaitable[bool]], pause_s: float) -> None:
        """Call `work` whenever `has_work` is set. Pause if it returns True, meaning it queried the voters."""
        while True:
            await self.has_work.wait()
            self.has_work.clear()
            if await work():
                await asyncio.sleep(pause_s)

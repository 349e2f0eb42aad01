"""Provides event loops, and worker threads for their blocking calls.

Only the loop touches its state. A `Worker` returns results to the loop, and other threads use
`EventLoop.call`, so no locks are needed. This is separate from `threads.py` because asyncio is slow to
import, and the hook does not need it.
"""

import asyncio
import weakref
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from queue import SimpleQueue
from typing import Any

from polity_cli.system.log import logger
from polity_cli.system.shortage import shortage
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread


class EventLoop:
    """An event loop for a dedicated thread. Any thread may use `call` and `stop`, also before `run`."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()

    def run(self, main: Coroutine[Any, Any, None]) -> None:
        """Run `main` until `stop` is called, and close the loop. Raises the first error of a task group."""
        with asyncio.Runner(loop_factory=lambda: self._loop), suppress(asyncio.CancelledError):
            self._main = self._loop.create_task(main)
            try:
                self._loop.run_until_complete(self._main)
            except ExceptionGroup as group:
                raise group.exceptions[0] from None

    def call(self, function: Callable[..., object], *args: object) -> None:
        call_in_loop(self._loop, function, *args)

    def stop(self) -> None:
        """Make `run` cancel all tasks and return. Does not wait."""
        self.call(lambda: self._main.cancel())


class Worker:
    """Runs the blocking calls of an event loop in one thread, in the order of their arrival.

    The thread is a daemon, because a call may hang on a disk. It starts with the first call, and exits after
    `stop` or when the worker is garbage collected: `Worker(name).run(function)` suits a single call.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._calls: SimpleQueue[Callable[[], object] | None] = SimpleQueue()
        self._is_started = False
        self._shared: dict[Callable[[], object], asyncio.Future[Any]] = {}
        self.unfinished = 0
        weakref.finalize(self, self._calls.put, None)

    def run[T](self, function: Callable[..., T], *args: object) -> asyncio.Future[T]:
        """Queue a call. Cancelling the future drops the call only if it has not started."""
        if not self._is_started:
            start_thread(self._name, _work, self._calls)
            self._is_started = True
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        future.add_done_callback(self._on_done)
        self.unfinished += 1
        self._calls.put(partial(_call, future, partial(function, *args)))
        return future

    def share[T](self, function: Callable[[], T]) -> asyncio.Future[T]:
        """Queue a call like `run`, but share its result among concurrent callers, who cannot cancel it."""
        if function not in self._shared or self._shared[function].done():
            self._shared[function] = self.run(function)
        return asyncio.shield(self._shared[function])

    def stop(self, then: Callable[[], object] = lambda: None) -> None:
        """Let the thread, if it has started, finish the queued calls, call `then` and exit. Does not wait."""
        self._calls.put(then)
        self._calls.put(None)

    def _on_done(self, future: asyncio.Future[Any]) -> None:
        self.unfinished -= 1
        if not future.cancelled():
            future.exception()  # or asyncio would log the error of a shielded call whose waiter has left


def _work(calls: SimpleQueue[Callable[[], object] | None]) -> None:
    while call := calls.get():
        call()
        del call  # its result may be a locked file, which must not stay open until the next call


def _call[T](future: asyncio.Future[T], function: Callable[[], T]) -> None:
    def settle(setter: Callable[[Any], None], outcome: object) -> None:
        if not future.cancelled():
            setter(outcome)

    if not future.cancelled():
        try:
            call_in_loop(future.get_loop(), settle, future.set_result, function())
        except BaseException as error:  # noqa: BLE001 - the waiter raises it
            call_in_loop(future.get_loop(), settle, future.set_exception, error)


def call_in_loop(loop: asyncio.AbstractEventLoop, function: Callable[..., object], *args: object) -> None:
    """From any thread, have `loop` call `function` soon. Does nothing if the loop is closed."""
    with suppress(RuntimeError):
        loop.call_soon_threadsafe(function, *args)


async def wait_for_stop(stop: Stop) -> None:
    """Wait until any thread sets `stop`."""
    woken = asyncio.Event()
    with stop.waking(partial(call_in_loop, asyncio.get_running_loop(), woken.set)):
        if not stop.is_set():
            await woken.wait()


async def wait_for_event(event: asyncio.Event, timeout_s: float) -> bool:
    """Return whether `event` is set within the time. If it is set already, no other task runs meanwhile."""
    if not event.is_set():
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await event.wait()
    return event.is_set()


@contextmanager
def contain_errors(*expected: type[Exception]) -> Iterator[None]:
    """Ignore the expected errors and log all others, so that one failing task does not stop the rest.

    A shortage of memory or threads is raised again: it must stop the agent (`shortage.py`).
    """
    try:
        yield
    except expected:
        pass
    except Exception as error:
        if shortage(error):
            raise
        logger.exception("a bug in a task of the agent")

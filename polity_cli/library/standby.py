"""Implements `Standby`, which waits for a role in the background and runs a service while it holds it.

It uses only the public interface of `Hold`, so it also works with the fake in `polity_cli.testing`.
"""

import asyncio
import atexit
import contextvars
import inspect
import logging
import os
import threading
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent import futures
from concurrent.futures import thread as _pools  # noqa: F401 - see the end of this module
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from functools import partial
from types import TracebackType
from typing import Any, Self

from polity_cli.errors import BadInput, ElectionAborted, PolityError, RoleLost
from polity_cli.library.decorator import is_async
from polity_cli.library.hold import Hold
from polity_cli.system.clock import backoff_s, monotonic
from polity_cli.system.loop import call_in_loop
from polity_cli.system.stop import Stop
from polity_cli.system.threads import shared_future, start_thread, start_thread_atomically

_FIRST_DELAY_S, _MAX_DELAY_S = 1.0, 30.0
"""The initial and the maximum delay after a failure.

The initial delay lets another waiter win, and the maximum limits how long a repaired service stays down.
"""
_STEADY_S = 60.0
"""Work that has lasted this long has recovered from its earlier failures, as in `polity status`."""
_SLOW_STOP_WARNING_S = 10.0
"""How long the work may take to stop before a warning is logged. This is the default of `kill_grace_s`."""

_open_standbys: set[Standby] = set()
_current_held: contextvars.ContextVar[Held | None] = contextvars.ContextVar("polity standby", default=None)
"""Set in the task of a standby's work, and so in the threads that the task awaits."""


class Held:
    """The handle that tells a `Standby`'s service whether it may keep running.

    Unlike a `Hold`, it cannot release the role. Closing the standby counts as losing the role.
    """

    def __init__(self, hold: Hold, log: Callable[[], logging.Logger]) -> None:
        self.role = hold.role
        """The name of the role or, with `max`, of the seat."""
        self.term = hold.term
        """The fencing token, which is unique to this holder."""
        self.seat = hold.seat
        """The number of the seat, from 1 to `max`."""
        self.lost = threading.Event()
        """Set when the service must stop."""
        self._hold, self._log = hold, log
        self._since_s = monotonic()
        self._loss_notified: futures.Future[None] = shared_future()
        hold.on_loss(self._lose)

    @property
    def valid(self) -> bool:
        """Whether the service may keep running. Each access reads the clock."""
        return self._hold.valid and not self.lost.is_set()

    def wait(self, seconds: float | None = None) -> bool:
        """Sleep for `seconds`, or indefinitely. Returns False as soon as the service must stop."""
        if self.valid:
            self.lost.wait(seconds)
        return self.valid

    def check(self) -> None:
        """Raise `RoleLost` if the service must stop."""
        self._hold.check()
        if self.lost.is_set():
            why = "its standby was closed"
            raise RoleLost(f"{self.role} (term {self.term}) was lost: {why}", why=why)

    def on_loss(self, callback: Callable[[], object]) -> None:
        """Call `callback` once in a background thread when the service must stop, or now if it must."""

        def call(_: object) -> None:
            try:
                callback()
            except Exception:  # noqa: BLE001 - the other callbacks must still run
                self._log().exception("a callback for the loss of %s has failed", self.role)

        self._loss_notified.add_done_callback(call)

    async def to_thread[T](self, function: Callable[..., T], /, *args: object, **kwargs: object) -> T:
        """Like `asyncio.to_thread`, but cancellation waits for the thread before the role is released."""
        return await self._hold.to_thread(function, *args, **kwargs)

    def _lose(self) -> None:
        def notify() -> None:
            with suppress(futures.InvalidStateError):  # a loss and `close` may coincide
                self._loss_notified.set_result(None)

        self.lost.set()
        _in_background(notify)


class _NotStopped(Exception):
    """The `stop` function raised the exception in `__cause__`, so the service may still be running."""


class _NotAwaited(BadInput):
    """A plain function has returned something that it should have awaited."""


class Standby:
    """Runs a service whenever this process holds a role. Create it with `Polity.standby`.

    When the role is lost, the standby stops the service, releases the role and waits for it again. It is
    closed when its `with` or `async with` block exits, when the `Polity` is closed, or when the main thread
    exits.

    - If `work` raises or returns by itself, the standby logs the failure and releases the role. It then waits
      1 second, or up to 30 after repeated failures, so that another node can take over. It also waits after a
      local error such as a full disk.
    - `stop` is called after each successful `start`. A `start` that raises must clean up after itself.
    - If `stop` raises, the service may still be running. The standby then shuts down but keeps the role until
      the process exits, and `close` and `wait` raise the error. If the role was already lost, the next holder
      waits only for the lease.
    - A service that ignores a loss overlaps with the next holder once the lease expires, unless `kill` is
      set.
    - Cancelling a coroutine does not stop `asyncio.to_thread` or `asyncio.create_task`. Use `held.to_thread`
      and `asyncio.TaskGroup` instead.
    """

    def __init__(
        self,
        make_hold: Callable[[], Hold],
        work: Callable[..., object] | None,
        start: Callable[..., object] | None,
        stop: Callable[..., object] | None,
        log: Callable[[], logging.Logger],
    ) -> None:
        _check_functions(work, start, stop)
        self._make_hold, self._log = make_hold, log
        self.role = make_hold().role  # bad arguments raise here, in the caller
        self._work, self._start, self._stop = work, start, stop
        self._pid = os.getpid()
        self._closing = Stop()
        self._ended: futures.Future[None] = shared_future()
        self._waiting: Hold | None = None
        self._held: Held | None = None
        self._failures = 0
        self._thread: threading.Thread | None = None
        self._task: asyncio.Task[None] | None = None
        if any(map(is_async, (work, start, stop))):
            self._task = _running_loop().create_task(self._serve_async(), name=f"polity standby {self.role}")
            self._task.add_done_callback(self._end_with_task)
        else:
            self._thread = start_thread(f"polity standby {self.role}", self._serve)
        _open_standbys.add(self)
        self._ended.add_done_callback(lambda _: _open_standbys.discard(self))

    @property
    def held(self) -> Held | None:
        """The `Held` handle while the service may run, and otherwise None."""
        held = self._held
        return held if held is not None and held.valid else None

    def wait(self, seconds: float | None = None) -> bool:
        """Wait until the standby has shut down, and raise the error that caused that, if any.

        Returns False if `seconds` pass first. In a coroutine, use `await standby` instead.
        """
        if self._can_wait():
            futures.wait([self._ended], seconds)
        elif not self._ended.done() and seconds != 0:
            raise BadInput(
                f"waiting here would block the standby for {self.role} forever",
                hint="in its event loop, use `await standby`; after a fork, make a new standby",
            )
        if not self._ended.done():
            return False
        self._ended.result()
        return True

    def close(self, timeout_s: float | None = None) -> bool:
        """Stop the service or stop waiting, and return True once the role is released. Raises like `wait`.

        After `timeout_s` it returns False, and the role stays held until the service has stopped. It returns
        False immediately when called from the service itself, from its event loop, or after a fork.

        Use `close(0)` in a signal handler, and in a thread that the service or `stop` waits for.
        """
        self._ask_to_stop()
        if not self._can_wait():
            return self.wait(0)
        if timeout_s is None and not self.wait(_SLOW_STOP_WARNING_S):
            self._report_delay()
        return self.wait(timeout_s)

    async def aclose(self) -> None:
        """Like `close`, for coroutines."""
        self._ask_to_stop()
        timer = asyncio.get_running_loop().call_later(_SLOW_STOP_WARNING_S, self._report_delay)
        try:
            await self
        finally:
            timer.cancel()

    def __await__(self) -> Generator[Any]:
        return asyncio.wrap_future(self._ended).__await__()

    def __enter__(self) -> Self:
        if self._task is not None:
            self._ask_to_stop()
            raise BadInput("`with` cannot wait for the end of a coroutine", hint="use `async with`")
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.aclose()

    def _serve(self) -> None:
        fatal: BaseException | None = None
        try:
            while not self._closing.is_set() and os.getpid() == self._pid:  # gevent's threads survive a fork
                failure = None
                try:
                    self._hold_once()
                except (Exception, SystemExit) as error:  # noqa: BLE001 - it is logged or raised below
                    failure = error
                self._closing.wait(self._handle_attempt_result(failure))
        except BaseException as error:  # noqa: BLE001 - `wait` raises it
            fatal = error
        self._end(fatal)

    def _hold_once(self) -> None:
        # This thread sets `_waiting` and `_held` before it reads `_closing`, and `_ask_to_stop` does the
        # reverse. So one sees the other without a lock, which a signal handler could not take.
        hold = self._waiting = self._make_hold()
        if self._closing.is_set():
            return
        with ExitStack() as block:
            try:
                block.enter_context(hold)
            finally:
                self._waiting = None
            with self._working(hold, block.pop_all) as held:
                if not self._closing.is_set():
                    self._work_in_thread(held)

    @contextmanager
    def _working(self, hold: Hold, keep_role: Callable[[], object]) -> Iterator[Held]:
        held = self._held = Held(hold, self._log)
        try:
            yield held
        except _NotStopped:
            keep_role()
            raise
        except RoleLost:
            if held.valid:  # The exception is about a different role that the work held.
                raise
        finally:
            held.lost.set()

    def _work_in_thread(self, held: Held) -> None:
        if self._work is not None:
            _call_sync(self._work, held)
            self._raise_if_returned_early(held)
            return
        assert self._start is not None
        assert self._stop is not None
        _call_sync(self._start, *_start_arguments(self._start, held))
        held.wait()
        try:
            _call_sync(self._stop)
        except BaseException as error:
            raise _NotStopped from error

    async def _serve_async(self) -> None:
        assert self._task is not None
        while not self._closing.is_set():
            failure = None
            try:
                await self._hold_once_async()
            except Exception as error:  # noqa: BLE001 - it is logged or raised below
                failure = error
            if self._task.cancelling():  # the loop has begun to shut down after a loss
                self._closing.set()
            delay_s = self._handle_attempt_result(failure)
            if not self._closing.is_set():
                await asyncio.sleep(delay_s)

    async def _hold_once_async(self) -> None:
        async with AsyncExitStack() as block:
            hold = await block.enter_async_context(self._make_hold())
            with self._working(hold, block.pop_all) as held:
                if not self._closing.is_set():
                    await self._supervise(hold, held)

    async def _supervise(self, hold: Hold, held: Held) -> None:
        """Run the work in its own task, so that it is cancelled only once and its cleanup can finish."""
        loop, stopping = asyncio.get_running_loop(), asyncio.Event()
        task = loop.create_task(self._work_in_task(held, stopping), name=f"polity work {held.role}")

        def stop() -> None:
            if not stopping.is_set() and self._work is not None:
                task.cancel()
            stopping.set()

        held.on_loss(partial(call_in_loop, loop, stop))
        while not task.done():
            try:
                await asyncio.wait([task])
            except asyncio.CancelledError:
                if hold.valid:  # the loop shuts down, and has cancelled the work too
                    if task.cancelling():
                        stopping.set()
                    self._ask_to_stop()
        if task.cancelled() or task.exception() is None:
            self._raise_if_returned_early(held)
        elif isinstance(task.exception(), Exception):  # SystemExit has left the loop already
            task.result()

    async def _work_in_task(self, held: Held, stopping: asyncio.Event) -> None:
        _current_held.set(held)
        if self._work is not None:
            await _call_async(self._work, held)
            return
        assert self._start is not None
        assert self._stop is not None
        # A task that `start` returns is the work itself, so only a coroutine is awaited.
        if inspect.iscoroutine(starting := self._start(*_start_arguments(self._start, held))):
            try:
                await starting
            except asyncio.CancelledError:  # the loop shuts down, and the work may have begun
                stopping.set()
        try:
            await stopping.wait()
        finally:
            try:
                await _call_async(self._stop)
            except BaseException as error:
                raise _NotStopped from error

    def _raise_if_returned_early(self, held: Held) -> None:
        if held.valid:
            raise PolityError(
                "the function returned while it still held the role",
                hint="keep it running with `while held.wait(1)`; for background work, pass start and stop "
                "instead",
            )

    def _handle_attempt_result(self, failure: BaseException | None) -> float:
        """Log the result of an attempt, and return the delay before the next one. Raise permanent errors."""
        held, self._held = self._held, None
        if isinstance(failure, _NotStopped | _NotAwaited):
            raise failure
        if held is None and isinstance(failure, ElectionAborted) and self._closing.is_set():
            return 0.0
        if held is None and isinstance(failure, BadInput | ElectionAborted):
            raise failure
        if held is not None and monotonic() - held._since_s >= _STEADY_S:
            self._failures = 0
        if failure is None or (isinstance(failure, RoleLost) and held and held._hold.lost.is_set()):
            return 0.0  # the hold has logged the loss
        self._failures += 1
        delay_s = backoff_s(self._failures, _FIRST_DELAY_S, _MAX_DELAY_S)
        self._log().error(
            "%s%s: %s",
            f"the work for {held.role} (term {held.term}) has failed"
            if held
            else f"cannot stand by for {self.role}",
            "" if self._closing.is_set() else f", and the next attempt is in {delay_s:g} s",
            _describe(failure),
            exc_info=None if isinstance(failure, PolityError) else failure,
        )
        return delay_s

    def _end_with_task(self, task: asyncio.Task[None]) -> None:
        self._end(None if task.cancelled() else task.exception())

    def _end(self, error: BaseException | None) -> None:
        if isinstance(error, _NotStopped):
            error = error.__cause__
            self._log().critical(
                "`stop` failed, so the work for %s may still be running. This process will not release the "
                "role, and is no longer a standby; restart it",
                self.role,
                exc_info=error,
            )
        elif error is not None:
            self._log().error("the standby for %s has ended: %s", self.role, _describe(error))
        if error is None:
            self._ended.set_result(None)
        else:
            self._ended.set_exception(error)

    def _ask_to_stop(self) -> None:
        if self._closing.is_set() or os.getpid() != self._pid:
            return
        self._closing.set()
        if (held := self._held) is not None:
            held._lose()
        elif (hold := self._waiting) is not None:
            _in_background(hold.release)
        elif self._task is not None:
            call_in_loop(self._task.get_loop(), self._end_wait_in_loop)

    def _end_wait_in_loop(self) -> None:
        if self._task is not None and self._held is None:
            self._task.cancel()

    def _can_wait(self) -> bool:
        """Return whether the calling thread can wait for the standby without blocking it."""
        if os.getpid() != self._pid:
            return False
        if self._task is None:
            return threading.current_thread() is not self._thread
        if self._held is not None and _current_held.get() is self._held:
            return False
        with suppress(RuntimeError):
            if asyncio.get_running_loop() is self._task.get_loop():
                return False
        return self._task.get_loop().is_running()

    def _report_delay(self) -> None:
        self._log().warning(
            "the standby for %s is closed, but %s",
            self.role,
            "its work has not ended yet, so it keeps the role" if self._held else "has not ended yet",
        )


def close_all(standbys: Iterable[Standby]) -> None:
    """Close these standbys concurrently. A service that does not stop in time keeps its role."""
    standbys = list(standbys)
    for standby in standbys:
        standby._ask_to_stop()
    awaited = {standby._ended: standby for standby in standbys if standby._can_wait()}
    for late in futures.wait(awaited, _SLOW_STOP_WARNING_S).not_done:
        awaited[late]._report_delay()


def _in_background(function: Callable[[], object]) -> None:
    """Call `function` in a new thread, because it may be slow and must not block `close`."""
    try:
        start_thread_atomically("polity standby", function)
    except RuntimeError:  # Python starts no thread while it exits
        function()


def _check_functions(work: object, start: object, stop: object) -> None:
    if (work is None) == (start is None) or (start is None) != (stop is None):
        raise BadInput(
            "a standby needs either work, or both start and stop",
            hint="pass a work function that blocks until told to stop, or a start function that returns "
            "immediately and a stop function that undoes it",
        )
    for name, function, counts, hint in (
        ("work", work, [1], "work takes one argument, `held`, which tells it when to stop"),
        ("start", start, [0, 1], "start takes `held`, or no argument"),
        ("stop", stop, [0], "stop takes no argument"),
    ):
        if function is None:
            continue
        if not callable(function):
            raise BadInput(f"{name} must be a function, not {function!r}", hint="pass it without calling it")
        if not any(_accepts(function, count) for count in counts):
            raise BadInput(f"{function!r} has the wrong parameters: {hint}")


def _accepts(function: Callable[..., object], count: int) -> bool:
    try:
        inspect.signature(function).bind(*[None] * count)
    except ValueError:  # some built-in functions have no signature
        pass
    except TypeError:
        return False
    return True


def _start_arguments(start: Callable[..., object], held: Held) -> tuple[Held, ...]:
    """Return the arguments for `start`, which include `held` only if it requires an argument.

    An optional parameter usually means something else, as in `scheduler.start(paused)`.
    """
    return () if _accepts(start, 0) else (held,)


def _running_loop() -> asyncio.AbstractEventLoop:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        raise BadInput(
            "a standby for a coroutine needs a running event loop",
            hint="create it inside a coroutine, for example in the application's lifespan handler",
        ) from None


def _call_sync(function: Callable[..., object], *args: object) -> None:
    if inspect.iscoroutine(result := function(*args)):
        result.close()
        raise _NotAwaited(
            f"{function!r} has returned a coroutine, which nothing awaits",
            hint="pass the `async def` function itself, or a functools.partial of it",
        )


async def _call_async(function: Callable[..., object], *args: object) -> None:
    if inspect.isawaitable(result := function(*args)):
        await result


def _describe(error: BaseException) -> str:
    if isinstance(error, PolityError):
        return f"{error}{error.hint and f'; {error.hint}'}"
    return repr(error)


def _close_at_exit() -> None:
    close_all(_open_standbys.copy())


try:
    # Python joins the threads of pools before it calls `atexit`, and they may wait for `held`. This hook runs
    # before that of the pools, because it is registered later.
    threading._register_atexit(_close_at_exit)  # type: ignore[attr-defined]
except AttributeError, RuntimeError:  # the hook is not public, and is refused once the exit has begun
    atexit.register(_close_at_exit)

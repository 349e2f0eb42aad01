"""Implements `Hold`, a distributed lock that follows the same steps as `polity run`
(`roles/run/lifecycle.py`).

A signal handler can raise an exception between any two instructions of the caller's thread. The role is
therefore acquired and released in separate threads, and the caller only waits for them.
"""

import asyncio
import contextvars
import logging
import os
import sys
import threading
import weakref
from collections.abc import Callable, Hashable, Iterator
from contextlib import AbstractContextManager, suppress
from copy import copy
from functools import partial
from math import inf
from types import TracebackType
from typing import Self, override

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.core.consensus.names import composed
from polity_cli.core.operations.holder_notes import given_reason
from polity_cli.core.operations.library_errors import library_errors
from polity_cli.core.wire.report import Phase
from polity_cli.errors import (
    BadInput,
    Busy,
    ElectionAborted,
    NoQuorum,
    PolityError,
    RoleLost,
)
from polity_cli.library.decorator import decorate
from polity_cli.library.validity import OuterBlocks, Validity, kill_timer
from polity_cli.library.wait_list import WaitList
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holder import HolderOrder
from polity_cli.roles.run.holding.confirmer import Confirmer
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.spec import RunSpec
from polity_cli.roles.run.stages import Confirmed
from polity_cli.roles.run.work import Ended, RunWork
from polity_cli.system import uwsgi
from polity_cli.system.arguments import checks_types
from polity_cli.system.callers import Callers
from polity_cli.system.clock import boottime_s
from polity_cli.system.forks import after_fork, check_for_fork
from polity_cli.system.log import logger
from polity_cli.system.loop import wait_for_stop
from polity_cli.system.stop import Stop
from polity_cli.system.threads import await_threads_before_fork, start_thread_atomically

OVERTIME_S = 1.0
"""The extra time after its wait times out in which a hold may finish an attempt and leave the queue."""
HOOKS_OVERTIME_S = 10.0
"""Additional time for an attempt that has not been refused. Hooks need seconds to grant even a free role."""
RELEASE_S = 30.0
"""How long `release` waits, which is longer than the voters may take.

The wait must be limited: in a signal handler, the release can block on a lock that the interrupted code
holds.
"""

_open_holds: set[Hold] = set()
"""The holds that are asking for their role or holding it. This also keeps them from being collected."""
_wait_lists: weakref.WeakValueDictionary[Hashable, WaitList[Hold]] = weakref.WeakValueDictionary()


class _ReasonFrontend(Frontend):
    """The frontend of a hold that may give up, and then raises an error with the holder's reason."""

    @override
    def session(
        self, client: Client, timeout_s: float, options: SessionOptions
    ) -> AbstractContextManager[Session]:
        return super().session(client, timeout_s, options._replace(needs_reasons=True))


@checks_types
class Hold:
    """A distributed lock for one `with` or `async with` block. Create it with `Polity.hold`, and use it once.

    The role can be lost, for example in a network partition, and the block must then stop. Use `wait`,
    `check`, `valid`, `lost` or `on_loss` to find out. An `async with` block is also cancelled. As long as the
    block stops in time, no other hold or `polity run` command for the role overlaps with it.

    Any number of tasks or threads can wait for one role. They queue in memory, in order of arrival.

    Leaving the block releases the role. If the role was lost, it raises `RoleLost`, unless another exception
    is already propagating. Garbage collection never releases it, because the work may still be running.
    If an exception such as `KeyboardInterrupt` arrives just as the block ends, the role may stay held until
    you call `release` or the process exits.

    Cancellation does not stop `asyncio.to_thread` or tasks that the block started, so they can overlap with
    the next holder. Use `to_thread` and `asyncio.TaskGroup` instead.

    If the process freezes, another node takes over when the lease expires. On the same node, only another
    hold can take over, not `polity run`, and only if the frozen hold had recorded its first lease.
    """

    def __init__(
        self,
        spec: RunSpec,
        client: Client,
        closed: Stop,
        *,
        kill: bool = False,
        log: Callable[[], logging.Logger] = lambda: logger,
        new_hold: Callable[[RunSpec], Hold] | None = None,
    ) -> None:
        self._spec = spec
        self._key = client.settings.rpc_addr, client.settings.namespace, composed(spec.role)
        self._closed = closed
        self._kill_on_loss = kill
        self._pid = 0
        self._new_hold = new_hold or (lambda spec: type(self)(spec, client, closed, kill=kill, log=log))
        self._frontend = (Frontend if spec.waits_forever else _ReasonFrontend)(Stop(closed), log)
        self._outer = OuterBlocks()
        self._run = Run(spec, RunWork(), client, self._frontend, is_nested=self._outer.may_work)
        self._validity = Validity(log)
        self._confirmer: Confirmer | None = None
        self._held: HeldRole | None = None
        self._error: BaseException | None = None
        self._decided, self._ended = Stop(), Stop()
        self._acquire_once, self._end_once = threading.Lock(), threading.Lock()
        """These make acquiring and ending happen only once: the first thread to take each lock keeps it."""
        self._start_decision: dict[str, bool] = {}
        self._callers: Callers | None = None
        self._is_context_manager = False
        """Whether the hold was entered as a context manager, which releases the role on exit."""
        self._thread: threading.Thread | None = None
        self._task: asyncio.Task[object] | None = None
        self._is_in_block = False
        self._is_releasing = False
        """Whether the hold has been asked to end. Its thread or task may then wait for the role again."""
        self._has_cancelled = False
        self._earlier_cancellations = 0
        self._wait_list: WaitList[Hold] = WaitList(spec.seats)
        self._has_thread = False

    @property
    def role(self) -> str:
        """The name of the role. With `max`, this becomes the name of the seat once one is held."""
        return self._spec.role if self._held is None else self._held.spec.role

    @property
    def term(self) -> int:
        """The fencing token, which no other block or command has. It is 0 until the role is held."""
        return 0 if self._held is None else self._held.tenure.term

    @property
    def seat(self) -> int:
        """The number of the seat, from 1 to `max`. It is 0 until the role is held."""
        return 0 if self._held is None else self._held.spec.seat

    @property
    def valid(self) -> bool:
        """Whether the role is held, not lost, and recently confirmed. Each access reads the clock."""
        return self._validity.is_valid and not self._is_releasing

    @property
    def lost(self) -> threading.Event:
        """Set when the role is lost. A loss is final."""
        # Under gevent, polity's threads do not run while the program is computing.
        self._validity.check_clock()
        return self._validity.lost

    def wait(self, seconds: float | None = None) -> bool:
        """Sleep for `seconds`, or indefinitely. Returns False as soon as the role is lost or released."""
        if self.valid:
            self._validity.over.wait(inf if seconds is None else seconds)
        return self.valid

    def check(self) -> None:
        """Raise RoleLost unless the hold is `valid`."""
        if not self.valid:
            raise self._role_lost_error()

    def on_loss(self, callback: Callable[[], object]) -> None:
        """Call `callback` once in a background thread when the role is lost, or now if it already is."""
        self._validity.on_loss(callback)

    async def to_thread[T](self, function: Callable[..., T], /, *args: object, **kwargs: object) -> T:
        """Like `asyncio.to_thread`, but cancellation waits for the thread before the role is released."""
        call = partial(contextvars.copy_context().run, function, *args, **kwargs)
        thread = asyncio.get_running_loop().run_in_executor(None, call)
        try:
            return await asyncio.shield(thread)
        finally:
            while not thread.done():
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([thread])

    def acquire(self) -> Self:
        """Wait for the role and return this hold. Use this where a `with` block is not possible.

        Raises:
            LostElection: Another node held the role until the timeout.
            Busy: Another process or hold on this node did so.
            SlotTaken: The slot has already been used.
            NotFit: This node is drained or not eligible.
            ElectionAborted: `release` was called, or the `Polity` was closed.
            PolityError: Any other error of an `Election`.
        """
        self._check_can_enter(None)
        return self._enter()

    def release(self) -> None:
        """Release the role. Call this only after the protected code has stopped.

        It also aborts a current or later `acquire`. You can call it repeatedly, from any thread or signal
        handler. If the release fails, the error is logged and this node's voter completes it later.

        If another thread or task is inside the `with` block, it is notified of a loss, and releases the role
        when it exits. A signal handler counts as part of the code that it interrupts.
        """
        check_for_fork()
        if (
            self._decide_start(starts=False)
            and self._is_context_manager
            and not (self._is_releasing or self._is_own_call())
        ):
            self._validity.lose("another thread or task has called `release`")
        else:
            self._release(0, RELEASE_S)

    def __call__[F: Callable[..., object]](self, function: F) -> F:
        """Decorate a plain or async function, so that each call runs in a new hold with the same arguments.

        The function does not receive the hold, so it cannot check for a loss. An async function is cancelled.
        A plain function keeps running and can overlap with the next holder, unless you pass `kill=True`.
        Like a block, the function is not re-entrant, and a call raises `RoleLost` if the role was lost.

        Example:
            ```python
            @polity.hold("report", kill=True)
            def write_report(day: date) -> None: ...
            ```

        Raises:
            BadInput: The function is a generator function, or the hold has a `slot`.
        """
        if self._spec.is_job:
            raise BadInput(
                f"a hold of {self._spec.role} with a slot cannot be a decorator, because only the first call "
                "would run",
                hint="use `with polity.hold(role, slot=...)` inside the function",
            )
        return decorate(function, self._spec.role, lambda: self._new_hold(self._spec))

    def __enter__(self) -> Self:
        self._check_can_enter(None)
        self._is_context_manager = True
        return self._enter()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._release(0 if kind is None else 1)
        if kind is None and self.lost.is_set():
            raise self._role_lost_error()

    async def __aenter__(self) -> Self:
        task = asyncio.current_task()
        assert task is not None
        self._check_can_enter(task)
        self._is_context_manager = True
        try:
            self._begin(task)
            for wait_s in self._acquire_timeouts_s():
                with suppress(TimeoutError):
                    async with asyncio.timeout(None if wait_s == inf else wait_s):
                        await wait_for_stop(self._decided)
            if not (timeout_error := self._give_up_if_undecided()):
                self._outcome()
        except GeneratorExit:  # A coroutine that is being closed must not await anything.
            self._begin_release(None)
            raise
        except BaseException:
            self._begin_release(None)
            await wait_for_stop(self._ended)
            raise
        if timeout_error:
            raise timeout_error
        self._is_in_block, self._earlier_cancellations = True, task.cancelling()
        self.on_loss(lambda: self._cancel_soon(task))
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._task is not None
        self._is_in_block = False
        self._begin_release(0 if kind is None else 1)
        self._validity.finish()
        is_own = self._has_cancelled and self._task.uncancel() <= self._earlier_cancellations
        await wait_for_stop(self._ended)
        await_threads_before_fork()
        if self.lost.is_set() and (kind is None or (is_own and kind is asyncio.CancelledError)):
            raise self._role_lost_error() from error

    def _check_can_enter(self, task: asyncio.Task[object] | None) -> None:
        """Raise BadInput if this hold was already used, or Busy if the caller would deadlock on itself."""
        check_for_fork()
        if self._thread is not None:
            raise BadInput(
                f"this hold of {self.role} has already been used", hint="call `hold` for each block"
            )
        # A blocking call also stops the queued tasks of its thread's event loop.
        holds = _all_holds() if task is None else list(_open_holds)
        own = [hold for hold in holds if hold._key == self._key and hold._encloses_caller(task)]
        if len(own) >= self._spec.seats:
            raise own[0]._busy_error(
                f"this {'thread' if task is None else 'task'} already holds {self.role}",
                hint="a hold is not re-entrant: leave the outer block first",
            )
        outer = [
            hold._validity
            for hold in list(_open_holds)
            if hold._key[:2] == self._key[:2] and hold._encloses_caller(task)
        ]
        self._outer.validities = outer
        if (spec := self._spec).wait:
            # A hold must not queue behind one that may be refused where it is not, as on a drained node.
            kind = self._key, spec.seats, spec.slot, spec.takes_over, spec.is_service, bool(outer)
            self._wait_list = _wait_lists.setdefault(kind, self._wait_list)

    def _encloses_caller(self, task: asyncio.Task[object] | None) -> bool:
        """Return whether this hold encloses the calling thread or `task`, and cannot end while it waits."""
        if self._thread is not threading.current_thread() or self._is_releasing:
            return False
        if self._task is not None:
            return task in (None, self._task)
        if self._thread is threading.main_thread():
            return True
        # A pool thread may have entered this hold for an earlier work item, which any thread can finish.
        return (callers := self._callers) is not None and callers.is_caller_still_running()

    def _is_own_call(self) -> bool:
        """Return whether the caller is the thread or task that entered this hold."""
        if self._thread is not threading.current_thread():
            return False
        return self._task is None or self._task is asyncio.current_task(self._task.get_loop())

    def _decide_start(self, *, starts: bool) -> bool:
        """Return whether the block starts. The first caller decides, atomically and without a lock."""
        return self._start_decision.setdefault("starts", starts)

    def _acquire_timeouts_s(self) -> Iterator[float]:
        """Yield the successive timeouts for which the caller waits on the thread that acquires the role."""
        limit_s = self._spec.wait_for_s
        yield limit_s if limit_s < threading.TIMEOUT_MAX else inf
        if self._has_thread or self._why_waiting() is None:
            yield OVERTIME_S
        if any(hold._run.uses_hooks for hold in self._wait_list.front) and self._why_waiting() is None:
            yield HOOKS_OVERTIME_S

    def _why_waiting(self) -> PolityError | None:
        """Return why the role is unavailable, if known. A queued hold relies on those ahead of it."""
        if self._has_thread:
            return self._run.why_waiting
        for hold in self._wait_list.front:
            if cause := hold._run.why_waiting:
                return copy(cause)
        return copy(self._wait_list.last_cause)

    def _enter(self) -> Self:
        try:
            if threading.current_thread() is not threading.main_thread():
                self._callers = Callers(skipping=__name__)
            self._begin(None)
            for wait_s in self._acquire_timeouts_s():
                self._decided.wait(wait_s)
            if not (timeout_error := self._give_up_if_undecided()):
                return self._outcome()
        except BaseException:
            self._release(None)
            raise
        raise timeout_error

    def _give_up_if_undecided(self) -> PolityError | None:
        """Abandon the wait if it has no result yet, and return the error. Another thread cleans up."""
        if self._decided.is_set():
            return None
        hints = [hint for hold in self._wait_list.front if (hint := hold._run.slow_agent)]
        why = self._why_waiting() or NoQuorum(
            f"the voters have not granted {self.role} within {self._spec.wait_for_s:g} s",
            hint=hints[0] if hints else "wait longer, or see `polity doctor`",
        )
        self._begin_release(None)
        if uwsgi.will_fork():  # no thread may outlast this call, because a fork would hang beside it
            self._release(None, RELEASE_S)
        with suppress(PolityError), library_errors():
            raise why
        return why

    def _begin(self, task: asyncio.Task[object] | None) -> None:
        self._thread, self._task, self._pid = threading.current_thread(), task, os.getpid()
        self._wait_list.add(self)
        if self._frontend.stop.is_set():
            self._fail_if_queued(self._aborted_error())
        self._start_front()

    def _start_front(self) -> None:
        """Let the first holds of the wait list ask the voters. Concurrent and repeated calls are harmless."""
        while due := [
            hold for hold in self._wait_list.front if hold._decided.is_set() or not hold._has_thread
        ]:
            for hold in due:
                if hold._decided.is_set():
                    self._wait_list.discard(hold)
                    continue
                try:
                    start_thread_atomically(f"polity hold {hold.role}", hold._acquire_in_background)
                except RuntimeError as error:  # no more threads can be started
                    hold._fail_if_queued(error)
                hold._has_thread = True

    def _fail_if_queued(self, error: BaseException) -> None:
        """Decide a hold that has not begun to acquire. An interrupted call is completed by the next."""
        if not self._start_decision.setdefault("acquires", False):
            self._error = self._error or error
            self._decided.set()

    def _acquire_in_background(self) -> None:
        if not self._acquire_once.acquire(blocking=False):
            return
        if not self._start_decision.setdefault("acquires", True):
            self._decided.set()
            return
        _open_holds.add(self)
        try:
            self._acquire()
        except BaseException as error:  # noqa: BLE001 - the caller raises it
            self._error = error
        if self._held is None:
            self._wait_list.last_cause = self._run.why_waiting
        else:
            self._wait_list.last_cause = self._busy_error(
                f"other tasks or threads of this process are using {self._spec.role}", hint="wait longer"
            )
        self._decided.set()
        self._start_front()

    def _outcome(self) -> Self:
        """Return this hold if the role was acquired, or else raise the error."""
        if self._error is not None:
            raise self._error
        if self._held is None or not self._decide_start(starts=True):
            raise self._aborted_error()
        return self

    def _busy_error(self, message: str, *, hint: str) -> Busy:
        """Return the error for another hold of this process, which this one is blocking."""
        error = Busy(message, hint=hint)
        error.reason = given_reason(self._spec.reason)
        return error

    def _aborted_error(self) -> ElectionAborted:
        return ElectionAborted(f"the wait for {self.role} was aborted", may_take_effect=False)

    @library_errors()
    def _acquire(self) -> Self:
        timer = None
        try:
            timer = kill_timer() if self._kill_on_loss else None
            held = self._win()
            self._validity.start(held, timer)
            timer = None
            self._confirmer = Confirmer(held, self._validity.on_answer, self._validity.renews)
            self._confirmer.start()
            self._held = held
            held.on_phase(Phase.UP)
        except BaseException as error:
            self._finish()
            if timer is not None:
                timer.close()
            if self._pid != os.getpid():  # gevent's threads survive a fork, and the role is the parent's
                raise
            try:
                self._run.abandon()
            finally:
                self._close()
            if isinstance(error, PolityError) and self._frontend.stop.is_set():
                raise self._aborted_error() from None
            raise
        if self._closed.is_set():
            self._validity.lose(_CLOSED_REASON)
        return self

    def _win(self) -> Confirmed:
        """Acquire the role, with a confirmation that is still valid. Raises PolityError."""
        grace_s = self._spec.bounds.grace_s
        limit_s = boottime_s() + (self._spec.wait_for_s if self._spec.wait else 0)
        held = self._run.acquire()
        # The lease may already have expired, and another holder may be running.
        while held.new_holder().step(boottime_s()) is not HolderOrder.GO_ON:
            took_s = boottime_s() - held.confirmed_s
            timeout_error = NoQuorum(
                f"the voters took {took_s:.1f} s to confirm {self.role}, but the grace period is only "
                f"{grace_s:g} s",
                hint="if this happens repeatedly, increase lease_s",
            )
            if boottime_s() >= limit_s:
                raise timeout_error
            self._frontend.report(str(timeout_error), hint=timeout_error.hint, is_urgent=True)
            held = self._run.acquire()
        return held

    def _release(self, code: int | None, limit_s: float = inf) -> None:
        if sys.is_finalizing():  # No other thread can run now, so this node's voter releases the role.
            return
        try:
            self._begin_release(code)
        except BaseException:  # from a signal handler, perhaps before the thread has started
            self._begin_release(code)
            raise
        self._ended.wait(limit_s)
        await_threads_before_fork()

    def _begin_release(self, code: int | None) -> None:
        """Start ending the hold. `code` is the block's exit code, or None if the block has not started."""
        check_for_fork()
        if not self._decide_start(starts=False):
            code = None
        self._is_releasing = True
        self._frontend.stop.set()
        if not (self._end_once.locked() or self._ended.is_set() or sys.is_finalizing()):
            try:
                start_thread_atomically(f"polity release {self.role}", self._end, code)
            except RuntimeError:  # No more threads can be started, or the interpreter is exiting.
                self._end(code)

    def _end(self, code: int | None) -> None:
        if not self._end_once.acquire(blocking=False):
            return
        try:
            self._fail_if_queued(self._aborted_error())
            self._decided.wait()
            self._wait_list.discard(self)
            self._start_front()
            if self._held is not None:
                self._release_role(self._held, code)
        finally:
            self._callers = None
            self._ended.set()

    def _release_role(self, held: HeldRole, code: int | None) -> None:
        try:
            self._finish()
            if code is None:
                self._run.abandon()
            else:
                self._run.release(held, Ended(code, self._validity.why, is_endless=self._spec.is_service))
        finally:
            self._close()

    def _finish(self) -> None:
        self._validity.finish()
        if self._confirmer is not None:
            self._confirmer.stop()

    def _close(self) -> None:
        try:
            self._run.close()
        finally:
            # This comes last, so that a child that is forked earlier still closes its copy of the lock.
            _open_holds.discard(self)

    def _cancel_soon(self, task: asyncio.Task[object]) -> None:
        def cancel() -> None:
            if self._is_in_block:
                self._has_cancelled = task.cancel()

        with suppress(RuntimeError):  # the loop is closed
            task.get_loop().call_soon_threadsafe(cancel)

    def _role_lost_error(self) -> RoleLost:
        why = self._validity.why or "the block is not running"
        return RoleLost(f"{self.role} (term {self.term}) was lost: {why}", why=why)

    def _drop_after_fork(self) -> None:
        """Drop the hold in a forked child, which would otherwise keep the lock after its parent dies."""
        self._decide_start(starts=False)
        self._is_releasing, self._decided, self._ended = True, Stop(), Stop()
        self._decided.set()
        self._ended.set()
        self._validity.lose_in_child()
        self._frontend.stop.set()  # under gevent, a thread may take one more step before it ends
        if self._confirmer is not None:
            self._confirmer.stop()
        # Another thread may have been closing a socket. The other holds must still be dropped.
        with suppress(OSError):
            self._run.close_inherited()


_CLOSED_REASON = "its Polity was closed"


def _all_holds() -> set[Hold]:
    """Return the open holds, and those that are queued in memory."""
    queued: set[Hold] = set()
    for reference in _wait_lists.valuerefs():  # unlike `values`, this is safe while other threads add lists
        if (wait_list := reference()) is not None:
            queued.update(wait_list.waiters)
    return queued | _open_holds


def notify_holds_of_close(closed: Stop) -> None:
    """Report a loss to all holds of the `Polity` that set `closed`, without releasing their roles."""
    for hold in _all_holds():
        if hold._closed is closed:
            hold._fail_if_queued(hold._aborted_error())
            hold._validity.lose(_CLOSED_REASON)


def _drop_all_after_fork() -> None:
    holds = _all_holds()
    _open_holds.clear()
    _wait_lists.clear()
    for hold in holds:
        hold._drop_after_fork()


after_fork(_drop_all_after_fork)

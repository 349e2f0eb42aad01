"""`Hold`: a block of Python that works under a role. It takes the steps of `polity run` (`lifecycle.py`)."""

import asyncio
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import Self

from polity_cli.client.client import Client
from polity_cli.consensus.names import composed
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import (
    BadConfiguration,
    BadInput,
    Busy,
    ElectionAborted,
    NoQuorum,
    PolityError,
    RoleLost,
)
from polity_cli.run.confirmer import Confirmer
from polity_cli.run.frontend import Frontend
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import Job
from polity_cli.run.lifecycle import Ended, Run, Work
from polity_cli.run.validity import Validity
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger
from polity_cli.system.loop import Worker
from polity_cli.system.stop import Stop
from polity_cli.system.timers import KillTimer

_open_holds: "set[Hold]" = set()
"""The holds of this process that wait for their role or have it."""


class Hold:
    """A role for the length of a `with` or `async with` block; `Polity.hold` makes it. It is used once.

    No other block and no `polity run` works under the role meanwhile, on any node, unless this block ignores
    a loss. A block learns of a loss by `wait`, `check`, `valid`, `lost` or `on_loss`. An `async with` block
    is cancelled too. Leaving the block gives the role back, and raises RoleLost if the role was lost and no
    other exception is under way.
    """

    def __init__(self, job: Job, client: Client, closed: Stop, *, kill: bool = False) -> None:
        self._job = job
        self._key = client.settings.rpc_addr, client.settings.namespace, composed(job.role)
        self._closed = closed
        self._kills = kill
        self._frontend = Frontend(Stop(closed))
        self._run = Run(job, Work(), client, self._frontend)
        self._validity = Validity()
        self._confirmer: Confirmer | None = None
        self._held: HeldRole | None = None
        self._releasing = threading.Lock()
        """Taken by the first call of `release`, for good."""
        self._thread: threading.Thread | None = None
        self._task: asyncio.Task[object] | None = None
        self._is_in_block = False
        self._is_leaving = False
        """Whether a thread of polity ends this hold, so that its task may wait for the role again."""
        self._has_cancelled = False
        self._earlier_cancellations = 0

    @property
    def role(self) -> str:
        """The name of the role; with `max`, that of the seat once it is held."""
        return self._job.role if self._held is None else self._held.job.role

    @property
    def term(self) -> int:
        """The fencing token, which no other block or command has. It is 0 until the role is held."""
        return 0 if self._held is None else self._held.tenure.term

    @property
    def seat(self) -> int:
        """The number of the seat, from 1 to `max`. It is 0 until the role is held."""
        return 0 if self._held is None else self._held.job.seat

    @property
    def valid(self) -> bool:
        """Whether the role is held, not lost, and recently confirmed. Each access reads the clock."""
        return self._validity.is_valid

    @property
    def lost(self) -> threading.Event:
        """Set when the role is lost. A loss is final."""
        return self._validity.lost

    def wait(self, seconds: float | None = None) -> bool:
        """Sleep for `seconds`, or without end. Returns False as soon as the role is lost or given back."""
        if self.valid:
            self._validity.over.wait(seconds)
        return self.valid

    def check(self) -> None:
        """Raise RoleLost unless the hold is `valid`."""
        if not self.valid:
            raise self._loss()

    def on_loss(self, callback: Callable[[], object]) -> None:
        """Call `callback` once at a loss, in a thread of polity; at once if it is lost already."""
        self._validity.on_loss(callback)

    def acquire(self) -> Self:
        """Wait for the role, as entering the block does. For frameworks with a start and a stop hook.

        Raises LostElection or Busy if the role cannot be had in time, SlotTaken, NotFit, ElectionAborted if
        the `Polity` is closed, and the errors of an election.
        """
        self._open(None)
        return self._acquire()

    def release(self) -> None:
        """Give the role back, as leaving the block does. Call this only after the work has stopped.

        A failure is logged, and left to this node's voter. Further calls do nothing.
        """
        self._release(0)

    def __enter__(self) -> Self:
        return self.acquire()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._release(0 if kind is None else 1)
        if kind is None and self.lost.is_set():
            raise self._loss()

    async def __aenter__(self) -> Self:
        task = asyncio.current_task()
        assert task is not None
        self._open(task)
        # A thread of its own, because waiters would use up the loop's default executor.
        worker = Worker(f"polity hold {self.role}")
        try:
            await asyncio.shield(worker.run(self._acquire))
        except asyncio.CancelledError:
            self._is_leaving = True
            self._frontend.stop.set()
            await asyncio.shield(worker.run(self._undo))
            raise
        self._is_in_block, self._earlier_cancellations = True, task.cancelling()
        self.on_loss(lambda: self._cancel_soon(task))
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._task is not None
        self._is_in_block, self._is_leaving = False, True
        self._validity.finish()
        is_own = self._has_cancelled and self._task.uncancel() <= self._earlier_cancellations
        await asyncio.shield(Worker("polity hold").run(self._release, 0 if kind is None else 1))
        if self.lost.is_set() and (kind is None or (is_own and kind is asyncio.CancelledError)):
            raise self._loss() from error

    def _open(self, task: "asyncio.Task[object] | None") -> None:
        """Note who waits for the role. Raises Busy if the caller would wait for itself."""
        if self._thread is not None:
            raise BadInput(f"this hold of {self.role} was used already", hint="call `hold` for each block")
        thread = threading.current_thread()
        own = [
            hold
            for hold in list(_open_holds)
            if (hold._key, hold._thread) == (self._key, thread)
            and not hold._is_leaving
            and (task is None or hold._task in (None, task))
        ]
        if len(own) >= self._job.seats:
            raise Busy(
                f"this {'thread' if task is None else 'task'} holds {self.role} already",
                hint="a hold is not re-entrant: leave the outer block first",
            )
        self._thread, self._task = thread, task
        _open_holds.add(self)

    def _acquire(self) -> Self:
        timer = None
        try:
            timer = _kill_timer() if self._kills else None
            held = self._win()
            self._validity.start(held, timer)
            timer = None
            self._confirmer = Confirmer(held, self._on_answer)
            self._validity.on_loss(self._confirmer.stop)  # a renewal would make the successor wait longer
            self._confirmer.start()
            self._held = held
        except BaseException as error:
            self._finish()
            if timer is not None:
                timer.close()
            try:
                self._run.abandon()
            finally:
                self._close()
            if isinstance(error, PolityError) and self._frontend.stop.is_set():
                raise ElectionAborted(
                    f"the wait for {self.role} was aborted", may_take_effect=False
                ) from None
            raise
        if self._closed.is_set():
            self._validity.lose(_CLOSED)
        return self

    def _win(self) -> HeldRole:
        """Acquire the role, with a confirmation that is still valid. Raises PolityError."""
        grace_s = self._job.bounds.grace_s
        limit_s = boottime_s() + (self._job.wait_for_s if self._job.wait else 0)
        held = self._run.acquire()
        # The lease may be over already, and a successor at work.
        while (took_s := boottime_s() - held.confirmed_s) >= grace_s:
            late = NoQuorum(
                f"the voters took {took_s:.1f} s to confirm {self.role}, and the grace is {grace_s:g} s",
                hint="if this repeats, give a longer lease_s",
            )
            if boottime_s() >= limit_s:
                raise late
            self._frontend.report(str(late), hint=late.hint, is_urgent=True)
            held = self._run.acquire()
        return held

    def _on_answer(self, asked_s: float, answer: Tenure | PolityError) -> None:
        assert self._run.held is not None
        if isinstance(answer, PolityError):
            logger.debug("no quorum confirms %s: %s", self.role, answer)
        elif self._run.held.is_held_in(answer):
            self._validity.confirm(asked_s)
        else:
            holder = f"{answer.holder} holds it" if answer.holder else "it is vacant"
            self._validity.lose(f"{holder} (term {answer.term})")

    def _release(self, code: int) -> None:
        if self._held is None or not self._releasing.acquire(blocking=False):
            return
        try:
            self._finish()
            self._run.release(self._held, Ended(code, lost=self._validity.why))
        finally:
            self._close()

    def _undo(self) -> None:
        """After an aborted entry, give back the role if it was won all the same."""
        if self._held is not None and self._releasing.acquire(blocking=False):
            self._finish()
            try:
                self._run.abandon()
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
            _open_holds.discard(self)  # last, so that a child forked before closes its copy of the lock

    def _cancel_soon(self, task: "asyncio.Task[object]") -> None:
        def cancel() -> None:
            if self._is_in_block:
                self._has_cancelled = task.cancel()

        with suppress(RuntimeError):  # the loop is closed
            task.get_loop().call_soon_threadsafe(cancel)

    def _loss(self) -> RoleLost:
        why = self._validity.why or "the block is not running"
        return RoleLost(f"{self.role} (term {self.term}) was lost: {why}", why=why)

    def _disown(self) -> None:
        """After a fork: otherwise the child would keep the role locked after its parent's death."""
        self._releasing = threading.Lock()
        self._releasing.acquire()
        self._validity.lose_in_child()
        with suppress(OSError):  # another thread was closing a socket; the other holds must follow
            self._run.close_inherited()


_CLOSED = "its Polity was closed"


def lose_all(closed: Stop) -> None:
    """Signal a loss to the blocks of the `Polity` that has set `closed`. They keep their roles."""
    for hold in list(_open_holds):
        if hold._closed is closed:
            hold._validity.lose(_CLOSED)


def _kill_timer() -> KillTimer:
    try:
        return KillTimer()
    except OSError as error:
        raise BadConfiguration(
            f"kill=True needs a timer of the kernel, which is refused: {error.strerror}",
            hint="allow timer_create(2) and raise `ulimit -i`, or start the program with `polity run`",
        ) from error


def _disown_all() -> None:
    while _open_holds:
        _open_holds.pop()._disown()


os.register_at_fork(after_in_child=_disown_all)

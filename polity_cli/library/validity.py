"""Tracks whether a `Hold` is still valid, using the same `Holder` rules as `polity run`.

Python code cannot be stopped from outside, so the program is notified when it loses the role. With
`kill=True`, its process is killed if it does not stop in time.
"""

import logging
import threading
from collections.abc import Callable
from contextlib import suppress
from math import inf

from polity_cli.core.consensus.tenure import Tenure
from polity_cli.errors import BadConfiguration, PolityError
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holder import Holder, HolderOrder
from polity_cli.roles.run.stages import Confirmed
from polity_cli.system.clock import boottime_s
from polity_cli.system.forks import after_fork, check_for_fork
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread, start_thread_atomically
from polity_cli.system.timers import Alarm, KillTimer

_LINGER_S = 0.25
"""How long the deadline thread outlives the last hold, so that consecutive short blocks can reuse it."""


class Validity:
    """The state of one hold: not yet started, valid, lost for the reason `why`, or finished. Thread-safe.

    A loss is final. `over` is set by a loss, and by `finish`.
    """

    def __init__(self, log: Callable[[], logging.Logger]) -> None:
        self._log = log
        self.why = ""
        self.lost = threading.Event()
        self.over = Stop()
        self._lock = threading.Lock()
        self._held: HeldRole | None = None
        self._timer: KillTimer | None = None
        self._holder: Holder | None = None
        self._callbacks: list[Callable[[], object]] = []

    def check_clock(self) -> None:
        check_for_fork()
        # Avoid the lock while the hold is valid, because a signal handler may call this.
        if not self.over.is_set() and self._holder is not None and not self.renews(boottime_s()):
            self._apply_event(lambda holder: None)

    def renews(self, now_s: float) -> bool:
        return (holder := self._holder) is not None and holder.renews(now_s)

    @property
    def is_valid(self) -> bool:
        self.check_clock()
        return self._held is not None and not self.over.is_set()

    @property
    def may_work(self) -> bool:
        """Whether the block is still running and covered by its lease, even if the role has been lost."""
        return (holder := self._holder) is not None and boottime_s() < holder.covered_until_s

    def start(self, held: Confirmed, timer: KillTimer | None) -> None:
        """Start tracking from the last confirmation of `held`. With a `timer`, a loss kills the process."""
        holder = held.new_holder()
        holder.on_start(boottime_s())
        with self._lock:
            self._timer, self._holder, self._held = timer, holder, held
        self._apply_event(lambda holder: None)
        _deadlines.add(self, holder.wake_s)

    def start_without_deadline(self, held: HeldRole) -> None:
        """Start tracking a hold that never expires. `polity_cli.testing` calls `lose` instead."""
        self._holder, self._held = Holder(held.spec, held.node, held.tenure.term, inf), held

    def on_answer(self, asked_s: float, answer: Tenure | PolityError) -> None:
        self._apply_event(lambda holder: holder.on_answer(asked_s, answer, boottime_s()))

    def lose(self, why: str) -> None:
        self._apply_event(lambda holder: holder.lose(why, boottime_s()))

    def _apply_event(self, event: Callable[[Holder], None]) -> None:
        """Pass an event to the holder, and obey its order."""
        with self._lock:
            held, holder = self._held, self._holder
            if held is None or holder is None or self.over.is_set():
                return
            event(holder)
            order, notices = holder.step(boottime_s()), holder.take_notices()
            if self._timer is not None:
                self._timer.set(holder.kill_at_s)
            if order is not HolderOrder.GO_ON:
                self.why = holder.lost
                self.lost.set()
                self.over.set()
        # Use separate threads, so that a slow callback or logger cannot delay a renewal or another hold's
        # deadline.
        for notice in notices if self._log().isEnabledFor(logging.DEBUG) else ():
            with suppress(RuntimeError):
                start_thread_atomically("polity notice", self._log().debug, "%s", notice.text)
        if order is not HolderOrder.GO_ON:
            callbacks, self._callbacks = self._callbacks, []
            try:
                start_thread_atomically("polity loss", self._report_loss, held, callbacks)
            except RuntimeError:  # Raising would kill the calling thread, which also serves other holds.
                self._report_loss(held, callbacks)

    def on_loss(self, callback: Callable[[], object]) -> None:
        check_for_fork()
        with self._lock:
            if not self.lost.is_set():
                self._callbacks.append(callback)
                return
        callback()

    def finish(self) -> None:
        """Record that the block has exited, after a final check of its deadline."""
        if not self.is_valid and self._held is None:
            self.over.set()
            return
        with self._lock:
            self.over.set()
            if self._timer is not None:
                self._timer.close()
            self._held = self._holder = self._timer = None
        _deadlines.discard(self)

    def lose_in_child(self) -> None:
        """Mark the hold as lost in a forked child.

        The locks are replaced, because they may be held by threads that do not exist in the child.
        """
        self._lock, self.lost, self.over = threading.Lock(), threading.Event(), Stop()
        self._held = self._holder = self._timer = None
        self.why = "this process is a fork of the process that holds it"
        self.lost.set()
        self.over.set()

    def check_deadlines(self) -> float | None:
        """Enforce the deadlines. Return when to call this again, by `boottime_s`, or None if never."""
        held, holder = self._held, self._holder
        if held is None or holder is None:
            return None
        if self.is_valid:
            return holder.wake_s
        if boottime_s() < holder.covered_until_s:
            return holder.covered_until_s
        start_thread("polity overrun", _report_overrun, self._log(), held)
        return None

    def _report_loss(self, held: HeldRole, callbacks: list[Callable[[], object]]) -> None:
        for callback in callbacks:
            try:
                callback()
            except Exception:  # noqa: BLE001 - the other callbacks must still run
                self._log().exception("a callback for the loss of %s has failed", held.spec.role)
        self._log().warning(
            "%s has lost %s (term %d): %s", held.node, held.spec.role, held.tenure.term, self.why
        )


def kill_timer() -> KillTimer:
    """Return the timer for `kill=True`. Raises BadConfiguration."""
    try:
        return KillTimer()
    except OSError as error:
        raise BadConfiguration(
            f"cannot create the kernel timer that kill=True requires: {error.strerror}",
            hint="allow timer_create(2) and raise `ulimit -i`, or omit kill=True",
        ) from error


class OuterBlocks:
    """The blocks that enclose a hold. They are known only once it is entered."""

    def __init__(self) -> None:
        self.validities: list[Validity] = []

    def may_work(self) -> bool:
        """Return whether any of them may still be working."""
        return any(validity.may_work for validity in self.validities)


def _report_overrun(log: logging.Logger, held: HeldRole) -> None:
    log.critical(
        "the block that lost %s (term %d) is still running, and may now overlap with the next holder. Call "
        "`wait` or `check` more often, or hold the role with kill=True",
        held.spec.role,
        held.tenure.term,
    )


class _Deadlines:
    """Checks the deadlines of all holds in one thread. It sends no queries, because they may hang."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._lock = threading.Lock()
        self._watched: set[Validity] = set()
        self._alarm: Alarm | None = None
        """The timer that wakes the thread, or None while the thread is not running."""
        self._alarm_at_s = inf

    def add(self, validity: Validity, due_s: float) -> None:
        """Check `validity` at `due_s`, starting the thread if necessary. Raises OSError, RuntimeError."""
        new_alarm = None
        with self._lock:
            if self._alarm is None:
                self._alarm = new_alarm = Alarm()
                self._alarm_at_s = inf
            self._watched.add(validity)
            self._wake_no_later_than(due_s)
        # Start the thread outside the lock: gevent switches greenlets here, and may not have patched the
        # lock.
        if new_alarm is not None:
            try:
                start_thread("polity deadlines", self._run, new_alarm)
            except RuntimeError:
                with self._lock:
                    self._alarm = None
                new_alarm.close()
                raise

    def discard(self, validity: Validity) -> None:
        with self._lock:
            self._watched.discard(validity)
            if not self._watched:
                self._wake_no_later_than(boottime_s() + _LINGER_S)

    def _wake_no_later_than(self, at_s: float) -> None:
        if self._alarm is not None and at_s < self._alarm_at_s:
            self._alarm.set(at_s)
            self._alarm_at_s = at_s

    def _run(self, alarm: Alarm) -> None:
        while True:
            alarm.wait()  # The alarm stays triggered until it is set again, which each path below does.
            with self._lock:
                watched, self._alarm_at_s = list(self._watched), inf
                if not watched:
                    self._alarm = None
                    alarm.close()
                    return
            for validity in watched:
                if (due_s := validity.check_deadlines()) is None:
                    self.discard(validity)
                else:
                    with self._lock:
                        self._wake_no_later_than(due_s)


_deadlines = _Deadlines()
after_fork(_deadlines.reset)

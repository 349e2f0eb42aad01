"""Runs the members of a tie for one term of its role, in the order that keeps their work on one node.

1. No member is here (`supervisor.py`), and the role is won. Win the work lock, and check the role again.
2. Arm the watchdog device. Only then allow the first member to start.
3. When the role or the lock is lost, or a member fails: stop the members in reverse order.
4. Check that each member is gone. Until then keep the lock, and keep trying (`custody.py`).
5. Disarm, which needs no quorum. Then give back the lock, and the role.

So while a quorum confirms the lock, a stop may take as long as it needs, and resets nothing if it fails.
"""

import os
import signal
from collections.abc import Callable
from contextlib import ExitStack, nullcontext, suppress
from functools import partial
from math import inf

from polity_cli.errors import PolityError, Unfit
from polity_cli.run.held_role import HeldRole
from polity_cli.run.holder import Holder, Order
from polity_cli.run.process.checker import Checker
from polity_cli.run.renewals import Renewals, log_notices
from polity_cli.run.runner import ROLE_LOST, UNHEALTHY
from polity_cli.run.work import Ended
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from polity_cli.units.custody import Custody, Node
from polity_cli.wire.report import Phase

SHORTEST_LEASE_S = 3
"""systemd's timers may be a quarter of a second late, and its kill takes a shell and `systemctl`."""
_STOPPED = Ended(0, stopped_by=signal.SIGTERM)
"""The end of a unit that a user or a shutdown has stopped. Its work is not finished."""


class Term:
    """Any exception must end this process, so that systemd ends the units."""

    def __init__(self, held: HeldRole, node: Node, custody: Custody) -> None:
        self._held = held
        self._node = node
        self._custody = custody
        self._holder = held.new_holder(inf)
        self._renewals = Renewals(held, self._holder, node.waker.wake)
        self._has_role = True
        self._are_units_up = False
        self._expected_s = inf
        self.was_stopped = False
        """Whether a person has stopped a member."""
        self.is_clear = False
        """Whether the lock was given back."""

    def take_lock(self, stop: Stop, on_wait: Callable[[str], None]) -> HeldRole | Ended:
        """Take step 1. Returns the lock, or how the term has ended."""
        node, holder, over = self._node, self._holder, Stop(stop)
        self._renewals.confirmer.start()
        taking = node.in_background(
            "lock", partial(self._custody.lock.take, self._held.job.role, over, on_wait)
        )
        while self._renewals.step() is Order.GO_ON and not taking.done():
            node.waker.sleep_until(holder.wake_s)
        over.set()
        if (lock := node.result_of(taking)) and not (holder.lost or stop.is_set()):
            return lock
        self._renewals.confirmer.stop()
        return Ended(ROLE_LOST, lost=holder.lost) if holder.lost else _STOPPED

    def run(self, lock: HeldRole, on_blocked: Callable[[str], None]) -> Ended:
        """Take steps 2 to 5, except that the caller gives the role back."""
        holder, definition = self._holder, self._node.definition
        with ExitStack() as undo:
            try:
                self._work(self._custody.hold(lock), undo)
            except (Unfit, OSError) as error:
                holder.fail(str(error), boottime_s())
        self._held.on_phase(Phase.STOPPING)
        ended = _STOPPED
        if holder.lost:
            ended = Ended(ROLE_LOST, lost=holder.lost)
            logger.warning(
                "%s has lost %s (term %d): %s. Stopping %s", *self._names, ended.lost, definition.text
            )
        elif holder.unhealthy:
            ended = Ended(UNHEALTHY, unhealthy=holder.unhealthy)
            logger.error("%s gives %s (term %d) back: %s", *self._names, ended.unhealthy)
        kill_at_s = holder.kill_at_s if definition.is_plain else boottime_s() + definition.patience_s
        is_gone = self._custody.end(
            kill_at_s, partial(self._on_blocked, ended, on_blocked), self._renewals.step
        )
        self._renewals.confirmer.stop()
        if is_gone:
            with suppress(PolityError):  # the supervisor tries again
                self._custody.lock.give_back(lock)
                self.is_clear = True
        return ended._replace(may_run_on=not is_gone)

    def _work(self, lock: Holder, undo: ExitStack) -> None:
        """Returns when the members must stop. Raises Unfit, OSError."""
        node, job, holder = self._node, self._held.job, self._holder
        self._custody.arm(lock)
        if not self._may_go_on(lock):
            return
        units = node.group.start(self._environment(), self._on_up)
        units.add_done_callback(node.waker.wake)
        holder.on_start(boottime_s())
        logger.info("%s holds %s (term %d), and starts %s", *self._names, node.definition.text)
        if checker := job.health and Checker(job.health, self._environment()):
            undo.callback(run_in_thread, "polity checker", partial(os.waitpid, checker.pid, 0))
            undo.callback(checker.close)
        while self._may_go_on(lock):
            log_notices(holder)
            is_over = units.done()  # first, because the monitor reports a failed start before it ends
            self._held.on_phase(Phase.UP if self._are_units_up and holder.has_come_up else Phase.STARTING)
            if node.ending.is_set() or (is_over and not units.result()):
                self.was_stopped = True
                holder.stop(boottime_s())
            elif is_over:
                holder.fail(units.result(), boottime_s())
            else:
                sources = [checker.results] if checker else []
                if node.waker.sleep_until(min(holder.wake_s, lock.wake_s), *sources) and checker:
                    holder.on_checks(checker.read(), boottime_s())
                    self._custody.is_sick = bool(holder.unhealthy) and not node.definition.is_fenced

    def _on_up(self, is_up: bool) -> None:
        self._are_units_up = is_up
        self._node.waker.wake()

    def _may_go_on(self, lock: Holder) -> bool:
        if self._renewals.step() is not Order.GO_ON:
            return False
        self._expect_life(lock)
        self._custody.step(is_working=True)
        self._expect_life(lock)
        if lock.lost:
            self._holder.lose(f"its work lock is lost: {lock.lost}", boottime_s())
        return not lock.lost

    def _expect_life(self, lock: Holder) -> None:
        """Nothing starts without systemd's watchdog. Later, the earlier time stands after an error."""
        if (at_s := min(self._holder.deadline_s, lock.deadline_s)) != self._expected_s:
            with suppress(OSError) if self._expected_s < inf else nullcontext():
                self._node.expect_life_by(at_s)
                self._expected_s = at_s

    def _on_blocked(self, ended: Ended, report: Callable[[str], None], left: str) -> None:
        """The role goes back early, because a node that holds it seems to do its work."""
        report(left)
        self._renewals.confirmer.stop()
        if left and self._has_role:
            with suppress(PolityError):
                self._held.give_back(released=False, reason=ended.reason)
                self._has_role = False

    @property
    def _names(self) -> tuple[str, str, int]:
        return self._held.node, self._held.job.role, self._held.tenure.term

    def _environment(self) -> dict[str, str]:
        node, role, term = self._names
        seat = self._held.job.seat
        return {"POLITY_ROLE": role, "POLITY_NODE": node, "POLITY_TERM": str(term), "POLITY_SEAT": str(seat)}

"""Runs the members of a tie for one term of its role, in the order that keeps their work on one node.

1. No member is here (`supervisor.py`), and the role is won. Win the work lock, and check the role again.
2. Arm the watchdog device. Only then allow the first member to start.
3. When the role or the lock is lost, or a member fails: stop the members in reverse order.
4. Check that each member is gone. Until then keep the lock, and keep trying (`custody.py`).
5. Disarm, which needs no quorum. Then give back the lock, and the role.

So while a quorum confirms the lock, a stop may take as long as it needs, and resets nothing if it fails.

Between steps 2 and 3 the work may be pinned (`run/pins.py`), and the supervisor may replace itself
(`inheritance.py`). If its new line needs a restart, the old program takes steps 3 to 5 but keeps the role.
"""

import signal
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing, suppress
from functools import partial
from math import inf
from time import time

from polity_cli.errors import PolityError, Unfit
from polity_cli.run import pins, reasons
from polity_cli.run.held_role import HeldRole
from polity_cli.run.holder import Order
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.run.renewals import Renewals, log_notices
from polity_cli.run.runner import ROLE_LOST, UNHEALTHY
from polity_cli.run.work import Ended
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.units.definition import Fence
from polity_cli.units.members.addresses import NoCard
from polity_cli.units.supervisor import inheritance
from polity_cli.units.supervisor.bulletin import Bulletin
from polity_cli.units.supervisor.custody import Custody
from polity_cli.units.supervisor.health import Health
from polity_cli.units.supervisor.inheritance import Holding, Inheritance, Tenancy
from polity_cli.units.supervisor.node import Node
from polity_cli.units.supervisor.orders import LetGo, Replace
from polity_cli.units.supervisor.role_keeper import RoleKeeper
from polity_cli.units.supervisor.stop_limit import limit_of
from polity_cli.wire.report import Phase

SHORTEST_LEASE_S = 3
"""systemd's timers may be a quarter of a second late, and its kill takes a shell and `systemctl`."""
STOPPED = Ended(0, stopped_by=signal.SIGTERM)
"""The end of a unit that a user or a shutdown has stopped. Its work is not finished."""
_ADDRESSES_S = 0.02
"""Their thread does not announce that it has set the addresses, which takes about this long."""


class Term:
    """Takes the five steps once. Any exception must end this process, so that systemd ends the units."""

    def __init__(
        self, held: HeldRole, node: Node, custody: Custody, bulletin: Bulletin, *, is_inherited: bool
    ) -> None:
        self.role = RoleKeeper(held, node, is_inherited=is_inherited)
        self.work_term = held.tenure.term
        """The term that the members know. Under a pin the role may move on to later terms."""
        self.was_stopped = False
        """Whether a person has stopped a member."""
        self.is_clear = False
        """Whether the lock was given back."""
        self.stopped_for: Replace | LetGo | None = None
        """The order that has ended the term, if any."""
        self._node = node
        self._custody = custody
        self._bulletin = bulletin
        self._holder = self.role.holder
        self._has_role = True
        self._is_armed = False
        self._was_up = False
        self._expected_s = inf
        self._reported_term = 0
        self._prolonging: Future[None] | None = None

    @property
    def _seat(self) -> str:
        return self.role.held.job.role

    def take_lock(self, stop: Stop, on_wait: Callable[[str], None]) -> HeldRole | Ended:
        """Take step 1. Returns the lock, or how the term has ended."""
        node = self._node
        holder = self._holder
        over = Stop(stop)
        self.role.start()
        take = partial(self._custody.lock.take, self._seat, over, on_wait)
        taking = node.in_background("lock", take)
        while self.role.step() is Order.GO_ON and not taking.done():
            node.waker.sleep_until(holder.wake_s)
        over.set()
        lock = node.result_of(taking)
        if lock and not (holder.lost or stop.is_set()):
            logger.debug(
                "%s: may start, because it has the work lock (term %d)", self._seat, lock.tenure.term
            )
            return lock
        logger.debug("%s: starts nothing, because %s", self._seat, holder.lost or "it was asked to stop")
        self.role.close()
        if holder.lost:
            return Ended(ROLE_LOST, lost=holder.lost)
        return self._with_cause(STOPPED) if node.ending.is_set() else STOPPED

    def inherit(self, holding: Holding, lock: Tenancy) -> None:
        """Continue after step 2, which the program before this one has taken."""
        job = self._node.job._replace(bounds=self._custody.bounds, health=None)
        self.work_term = holding.work_term
        self._is_armed = True
        self._was_up = holding.is_up
        self._holder.is_pinned = holding.is_pinned
        self.role.start()
        held = holding.held(lock, job, self._node.client)
        self._custody.hold(held, is_inherited=True, is_pinned=holding.is_pinned)

    def run(self) -> Ended:
        """Take steps 2 to 5, once the custody has the lock. The caller gives the role back."""
        try:
            self._work()
        except (Unfit, OSError) as error:
            self._holder.fail(str(error), boottime_s())
            if isinstance(error, NoCard):
                self._bulletin.reporter.excuse_start()
        self._bulletin.reporter.tell(Phase.STOPPING)
        ended = self._let_go() if isinstance(self.stopped_for, LetGo) else self._stop()
        self._bulletin.reporter.describe(is_pinned=False, pin_reason="", lock_term=0, restarts=0)
        if isinstance(self.stopped_for, Replace) and self.is_clear and self._has_role:
            self._restart_in_place(self.stopped_for)
        self.role.close()
        return ended

    # While the members run

    def _work(self) -> None:
        """Start the members, and watch them until they must stop. Raises Unfit, OSError."""
        node = self._node
        holder = self._holder
        if not self._is_armed:
            self._custody.arm()
        if not self._may_go_on():
            return
        with closing(Health(node, holder, self._environment(), is_up=self._was_up)) as health:
            while self._may_go_on():
                log_notices(holder)
                health.step()
                self._report(health.phase)
                if node.ending.is_set():
                    logger.debug("%s: stops the members, because the supervisor must end", self._seat)
                    holder.stop(boottime_s())
                if not holder.is_stopping:
                    self._obey(health)
                if not holder.is_stopping:
                    health.sleep_until(self._wake_s())
        self.was_stopped = health.was_stopped
        self._custody.is_sick = health.has_failed_checks and not node.definition.is_fenced

    def _may_go_on(self) -> bool:
        """Take the latest answers, and set the timers. Raises Unfit, OSError."""
        custody = self._custody
        if self.role.step() is not Order.GO_ON:
            return False
        custody.hear()
        if custody.holder.lost:
            self._holder.lose(reasons.LOCK_LOST + custody.holder.lost, boottime_s())
            return False
        custody.follow_pin(may_unpin=self.role.can_do_without_pin)
        self._holder.is_pinned = custody.holder.is_pinned
        self._expect_life()
        custody.extend(is_working=True)
        if self._is_life_expected:
            custody.restore_lease()
        return True

    @property
    def _expires_s(self) -> float:
        return min(self._holder.expires_s, self._custody.holder.expires_s)

    @property
    def _is_life_expected(self) -> bool:
        """Whether systemd's watchdog has the current deadline."""
        return self._expected_s == self._expires_s

    def _expect_life(self) -> None:
        """Set systemd's watchdog. Nothing starts without it. Later, the old time stands after an error."""
        if self._is_life_expected:
            return
        try:
            self._node.expect_life_by(self._expires_s)
        except OSError:
            if self._expected_s == inf:
                raise
        else:
            self._expected_s = self._expires_s

    def _wake_s(self) -> float:
        wake_s = min(self._holder.wake_s, self._custody.wake_s)
        is_changing = self._node.control.orders.pending is not None or not self._custody.is_settled
        if is_changing and not self._node.group.are_addresses_kept:
            return min(wake_s, boottime_s() + _ADDRESSES_S)
        return wake_s

    def _report(self, phase: Phase) -> None:
        """Keep the report current. `polity pin` and `polity unpin` wait for its `lock_term`."""
        reporter = self._bulletin.reporter
        reporter.tell(phase)
        reporter.describe(term=self.role.held.tenure.term, restarts=self._node.group.restarts)
        lock = self._custody.held
        is_pinned = self._holder.is_pinned
        self._bulletin.show_work(self.role.held, is_pinned=is_pinned)
        if self._custody.is_settled and self._is_life_expected and lock.tenure.term != self._reported_term:
            self._reported_term = lock.tenure.term
            reporter.describe(lock_term=lock.tenure.term)
            if is_pinned:
                self._node.in_background("pin", partial(self._report_reason, lock))

    def _report_reason(self, lock: HeldRole) -> None:
        """Copy the pin's reason into the report, where `polity status` finds it without a quorum."""
        with suppress(PolityError), lock.session(QUERY_TIMEOUT_S, Stop()) as session:
            pin = pins.pin_in(session, self._seat, lock.tenure, Deadline(QUERY_TIMEOUT_S))
            if pin is not None and self._holder.is_pinned:
                self._bulletin.reporter.describe(pin_reason=pin.reason)

    # Orders

    def _obey(self, health: Health) -> None:
        order = self._node.control.orders.pending
        if order is None:
            return
        try:
            if isinstance(order, Replace) and not order.restart_cause and self._keeps_seat(order):
                self._replace(order, health)
            else:
                self._stop_for(order)
        except PolityError as error:
            self._node.control.orders.finish(str(error))

    def _keeps_seat(self, order: Replace) -> bool:
        return self.role.held.job.seat <= order.seats

    def _stop_for(self, order: Replace | LetGo) -> None:
        """End the term. Raises PolityError if the work is pinned, or could not start again."""
        if self._holder.is_pinned:
            raise pins.refusal(self._seat, pins.Pin(self.role.held.node))
        if isinstance(order, Replace) and order.fence == Fence.WATCHDOG:
            self._node.watchdog.timeout_s()
        logger.debug("%s: ends the term, because of the order %s", self._seat, type(order).__name__)
        self.stopped_for = order
        self._holder.stop(boottime_s())

    def _replace(self, order: Replace, health: Health) -> None:
        """Execute the new program as soon as it would have time to start. Raises PolityError."""
        custody = self._custody
        # A lock that is about to lapse again would end the longer lease with its next term.
        if not (custody.is_settled or self._holder.is_pinned):
            return
        if not self._has_time_for(order, self.role.renewals, custody.renewals):
            return
        if self._is_life_expected and self._node.group.are_addresses_kept:
            holding = self._holding()._replace(
                lock=Tenancy.of(custody.renewals),
                work_term=self.work_term,
                timeout_s=custody.timeout_s,
                is_pinned=self._holder.is_pinned,
                is_up=health.phase is Phase.UP,
            )
            self._bulletin.replace_program(order, Inheritance(holding))

    def _restart_in_place(self, order: Replace) -> None:
        """Hand the role over to the new program, which starts the members. Returns only after a failure."""
        node = self._node
        node.group.tidy_up()
        with suppress(PolityError):
            while self._keeps_seat(order) and not node.ending.is_set():
                self.role.step()
                if self._holder.lost:
                    return
                if self._has_time_for(order, self.role.renewals):
                    self._bulletin.replace_program(order, Inheritance(self._holding()))
                    return
                node.waker.sleep_until(self._holder.deadline_s)

    def _has_time_for(self, order: Replace, *leases: Renewals) -> bool:
        """Return whether these leases outlast a replacement, and else prolong them. Raises PolityError."""
        if self._prolonging is not None and self._prolonging.done():
            attempt = self._prolonging
            self._prolonging = None
            attempt.result()
            self._node.waker.wake()  # its answers may still wait for the next step
            return False
        short = [lease for lease in leases if not inheritance.has_time_for(order, lease)]
        if short and self._prolonging is None:
            logger.debug(
                "%s: prolongs its lease, because a new program needs %.1f s", self._seat, order.start_s
            )
            self._prolonging = self._node.in_background("prolong", partial(_prolong, order, short))
        return not short

    def _holding(self) -> Holding:
        held = self.role.held
        electorate = self._node.client.newest(held.electorate)
        return Holding(held.node, held.job.seat, electorate, held.lock, Tenancy.of(self.role.renewals))

    # The end

    def _stop(self) -> Ended:
        """Take steps 3 to 5. A pin outlasts the work, so that no other node starts."""
        custody = self._custody
        keeps_pin = self._holder.is_pinned
        ended = self._why_ended()
        if ended.has_lost_quorum:  # now, because the silent voters delay the end of the term
            self._bulletin.reporter.on_lost_quorum(self.role.held.tenure.term)
        limit = limit_of(self._node, self.role.held, self._holder)
        is_gone = custody.end(limit, partial(self._on_blocked, ended), self.role.step)
        if custody.has_killed:
            self._bulletin.reporter.describe(killed_at=int(time()))
        if not is_gone:
            logger.debug("%s: keeps the work lock, because a member may still be here", self._seat)
        elif keeps_pin:
            logger.debug("%s: keeps the work lock, because it is pinned", self._seat)
        else:
            logger.debug("%s: gives the work lock back, because all members are gone", self._seat)
            self._give_lock_back()
        return self._with_cause(ended)._replace(may_run_on=not is_gone)

    def _with_cause(self, ended: Ended) -> Ended:
        """Add who has asked for the stop, if anybody has. This may ask systemd, and take long."""
        if not ended.stopped_by:
            return ended
        cause = reasons.CHANGED if self.stopped_for else self._node.control.stop_cause()
        return ended._replace(stop_cause=cause)

    def _let_go(self) -> Ended:
        """Take step 5 under the running members."""
        node = self._node
        node.group.leave_alone(True)
        node.watchdog.disarm()
        self._custody.stop_renewing()
        node.group.leave_addresses()
        node.group.tidy_up()
        self._give_lock_back()
        return STOPPED._replace(stop_cause=reasons.REMOVED)

    def _give_lock_back(self) -> None:
        custody = self._custody
        reason = custody.last_words
        if isinstance(self.stopped_for, Replace) and not custody.has_killed:
            reason = reasons.CHANGED  # the role keeps its term, so only this log can tell
        with suppress(PolityError):  # the supervisor tries again
            custody.lock.give_back(custody.held, reason)
            self.is_clear = True

    def _why_ended(self) -> Ended:
        holder = self._holder
        held = self.role.held
        tenure = f"{held.job.role} (term {held.tenure.term})"
        members = self._node.definition.text
        if holder.lost:
            logger.warning("%s has lost %s: %s. Stopping %s", held.node, tenure, holder.lost, members)
            return Ended(ROLE_LOST, lost=holder.lost)
        if holder.unhealthy:
            logger.error(
                "%s gives %s (term %d) back: %s", held.node, held.job.role, held.tenure.term, holder.unhealthy
            )
            return Ended(UNHEALTHY, unhealthy=holder.unhealthy)
        if isinstance(self.stopped_for, Replace):
            logger.info(
                "stopping %s, because %s", members, self.stopped_for.restart_cause or "--max is lower"
            )
        return STOPPED

    def _on_blocked(self, ended: Ended, left: str) -> None:
        """Report what is left, and give the role back early: a node that holds it seems to do its work."""
        self._bulletin.on_blocked(left)
        self.role.close()
        if left and self._has_role:
            logger.debug("%s: gives the role back early, because the stop is blocked: %s", self._seat, left)
            with suppress(PolityError):
                self.role.held.give_back(released=False, reason=self._with_cause(ended).reason)
                self._has_role = False

    def _environment(self) -> dict[str, str]:
        held = self.role.held
        return {
            "POLITY_ROLE": held.job.role,
            "POLITY_NODE": held.node,
            "POLITY_TERM": str(self.work_term),
            "POLITY_SEAT": str(held.job.seat),
        }


def _prolong(order: Replace, leases: list[Renewals]) -> None:
    for lease in leases:
        inheritance.prolong(order, lease)

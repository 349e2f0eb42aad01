"""Answers for the work on this node: from before its start until it was seen to be gone.

Meanwhile the node renews its work lock. Three timers follow each confirmation of that lock, in case this
process fails: the watchdog device, the lifetime of the addresses, and systemd's watchdog for this process.

A pin (`run/pins.py`) suspends the timers once a quorum has shown it. After the pin they run again first, and
only then does this node propose a lock that can lapse.
"""

from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing, suppress
from functools import partial
from math import inf

from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import PolityError, Unfit
from polity_cli.run import pins, reasons
from polity_cli.run.held_role import HeldRole
from polity_cli.run.holder import Holder
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.run.renewals import Renewals
from polity_cli.run.work_lock import WorkLock
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop
from polity_cli.units.definition import Fence, fed_for_s, fenced_bounds
from polity_cli.units.members.removal import Removal
from polity_cli.units.supervisor.node import RETRY_S, Node
from polity_cli.units.supervisor.stop_limit import StopLimit
from polity_cli.units.watchdog_owner import Claim

BLOCKED_S = 5.0
"""A stop that takes longer is reported, unless systemd is still at it."""
SLOW_STOP_S = 90.0
"""Any stop that takes longer is reported. It is systemd's default limit."""
_PINNED_LIFETIME_S = 600.0
"""An address outlasts any replacement of the supervisor, and still does not look like a fixed address."""


class Custody:
    """Holds the work lock for one term or one stop.

    `timeout_s` is that of the watchdog device, or 0 if this node must not be reset.
    """

    def __init__(self, node: Node, timeout_s: int) -> None:
        self.timeout_s = timeout_s
        self.bounds = fenced_bounds(node.job.bounds, timeout_s) if timeout_s else node.job.bounds
        self._node = node
        self._role = node.job.role
        self._lapses = node.definition.fence != Fence.MANUAL
        self.lock = WorkLock(node.job, node.client, self.bounds, lapses=self._lapses)
        self._renewals: Renewals | None = None
        self._timers_s = -inf
        """The deadline that the timers follow."""
        self._addresses_due_s = -inf
        """Under a pin, no confirmation says when to renew the addresses."""
        self._leasing: Future[None] | None = None
        self._failed_arms = 0
        self.is_sick = False
        """Whether failed health checks excuse a stop command that fails."""
        self.has_killed = False

    @property
    def renewals(self) -> Renewals:
        assert self._renewals is not None
        return self._renewals

    @property
    def held(self) -> HeldRole:
        return self.renewals.held

    @property
    def holder(self) -> Holder:
        return self.renewals.holder

    @property
    def last_words(self) -> str:
        """The reason with which the lock is given back."""
        return reasons.WORK_KILLED if self.has_killed else reasons.WORK_GONE

    @property
    def is_settled(self) -> bool:
        """Whether this node has taken all steps that the lock's tenure asks for."""
        return self.holder.is_pinned == self.held.tenure.is_pinned and not self._lacks_lease

    @property
    def wake_s(self) -> float:
        """When to call `extend` without any event."""
        return self._addresses_due_s if self.holder.is_pinned else self.holder.wake_s

    def hold(self, held: HeldRole, *, is_inherited: bool = False, is_pinned: bool = False) -> None:
        """Start to renew this lock."""
        holder = held.new_holder(inf)
        holder.is_pinned = is_pinned
        holder.on_start(boottime_s())
        due = held.due_now() if is_inherited else held
        self._renewals = Renewals(due, holder, self._node.waker.wake, self._continues_in)
        self._renewals.confirmer.start()

    def arm(self) -> None:
        """Arm the watchdog device, if the fence has one. Raises Unfit, OSError."""
        if self.timeout_s:
            logger.debug("%s: arms the watchdog device, whose time-out is %d s", self._role, self.timeout_s)
            self._node.watchdog.arm(self._claim())

    def hear(self) -> None:
        """Take the latest answers, and follow the lock into a later tenure of this node."""
        self.renewals.step()
        self.holder.take_notices()  # discarded, because the role's `Holder` gives the same notices
        later = self.renewals.other_tenure
        if later is not None and not self.holder.lost:
            logger.debug(
                "%s: follows its lock to term %d; pinned: %s", self._role, later.term, later.is_pinned
            )
            self._renewals = self.renewals.continued_in(later)

    def _continues_in(self, tenure: Tenure) -> bool:
        """Whether a tenure is a step of a pin. Only this process proposes the step that has a lease."""
        is_own = tenure.holder == self.held.node and tenure.term > self.held.tenure.term
        return is_own and (not tenure.is_leased or self._lacks_lease)

    def extend(self, *, is_working: bool) -> None:
        """Set the device and the addresses to the lock's deadline. Raises Unfit, OSError."""
        holder = self.holder
        if holder.is_pinned:
            self._keep_pinned_addresses(is_working=is_working)
        elif not holder.lost and holder.deadline_s != self._timers_s:
            self._timers_s = holder.deadline_s
            if self.timeout_s:
                self._node.watchdog.extend(self._claim())
            self._node.group.keep_addresses(holder.covered_until_s - boottime_s(), may_add=is_working)

    def _claim(self) -> Claim:
        confirmed_s = self.holder.deadline_s - self.bounds.grace_s
        return Claim(confirmed_s + fed_for_s(self.bounds, self.timeout_s), self.timeout_s)

    # Pins

    def follow_pin(self, *, may_unpin: bool) -> None:
        """Drop the deadline, or take it again, as the lock's tenure says."""
        holder = self.holder
        if holder.lost or holder.is_pinned == self.held.tenure.is_pinned:
            return
        if self.held.tenure.is_pinned:
            self._pin()
        elif may_unpin and holder.is_fresh(boottime_s()):
            self._unpin()

    def _pin(self) -> None:
        logger.debug("%s: drops its deadline, because a quorum has shown the pin", self._role)
        self.holder.is_pinned = True
        self._timers_s = -inf
        self._addresses_due_s = -inf
        self._node.watchdog.disarm()

    def _unpin(self) -> None:
        try:
            self.arm()
        except (Unfit, OSError) as error:
            self._node.watchdog.disarm()
            self._failed_arms += 1
            logger.error("the pin cannot end: %s", error, extra=occurrence(self._failed_arms))
        else:
            logger.debug(
                "%s: has a deadline again, because a quorum has shown the end of the pin", self._role
            )
            self.holder.is_pinned = False

    def _keep_pinned_addresses(self, *, is_working: bool) -> None:
        if boottime_s() >= self._addresses_due_s:
            self._addresses_due_s = boottime_s() + min(self.bounds.beat_s, _PINNED_LIFETIME_S / 2)
            with suppress(Unfit, OSError):  # the cable may be out, and the address returns with the link
                self._node.group.keep_addresses(_PINNED_LIFETIME_S, may_add=is_working)

    @property
    def _lacks_lease(self) -> bool:
        """Whether a pin is over on this node, but the lock still cannot lapse."""
        tenure = self.held.tenure
        return self._lapses and not (tenure.is_leased or tenure.is_pinned or self.holder.is_pinned)

    def restore_lease(self) -> None:
        """Propose a lock that can lapse, if that is due. All three timers must follow the deadline."""
        is_proposing = self._leasing is not None and not self._leasing.done()
        if self._lacks_lease and not is_proposing and self._node.group.are_addresses_kept:
            logger.debug("%s: proposes a lock that can lapse, because all timers run again", self._role)
            self._leasing = self._node.in_background("lease", partial(self._propose_lease, self.renewals))

    def _propose_lease(self, renewals: Renewals) -> None:
        """Whatever the outcome, the deadline stays until a quorum shows a later pin."""
        held = renewals.held
        with suppress(PolityError), held.session(QUERY_TIMEOUT_S, Stop()) as session:
            outcome = pins.lease_again(session, held.job.role, held.tenure, Deadline(QUERY_TIMEOUT_S))
            if outcome.tenure is not None:
                renewals.put(-inf, outcome.tenure)
        self._node.ending.wait(RETRY_S)

    # The end

    def end(
        self,
        limit: StopLimit,
        on_blocked: Callable[[str], None],
        on_step: Callable[[], object] = lambda: None,
    ) -> bool:
        """Stop the members, and disarm once they are gone. Returns False if the supervisor must end before.

        While the stop is blocked, another thread calls `on_blocked` again and again with what is left, and
        with "" at the end.
        """
        node = self._node
        began_s = boottime_s()
        over = Stop()
        resuming: Future[HeldRole | None] | None = None
        reporting: Future[None] | None = None
        with closing(node.group.stop(is_sick=self.is_sick)) as removal, closing(limit):
            logger.debug("%s: ends the members, with KILL in %.1f s", self._role, limit.kill_at_s - began_s)
            removal.gone.add_done_callback(node.waker.wake)
            while not removal.gone.done():
                on_step()
                resuming = self._keep_lock(removal, resuming, over)
                wake_s = self._press(removal, limit)
                if reporting is None and _is_blocked(removal, boottime_s() - began_s):
                    reporting = node.in_background("blocked", partial(_report, removal, on_blocked, over))
                if reporting is not None and node.ending.is_set() and removal.is_stuck:
                    break
                node.waker.sleep_until(min(wake_s, boottime_s() + RETRY_S))
            is_gone = removal.gone.done() and removal.gone.result()
        over.set()
        self.has_killed = removal.has_killed
        if is_gone:
            if reporting is not None:  # the voters may keep that thread busy for a while
                node.show(f"has stopped {node.definition.text}")
            node.watchdog.disarm()
        self.stop_renewing()
        if resuming is not None:
            node.result_of(resuming)
        if reporting is not None:
            node.result_of(reporting)
        return is_gone

    def stop_renewing(self) -> None:
        with suppress(OSError):  # systemd then restarts the supervisor
            self._node.expect_life_by(inf)
        if self._renewals is not None:
            self._renewals.confirmer.stop()

    def _keep_lock(
        self, removal: Removal, resuming: Future[HeldRole | None] | None, over: Stop
    ) -> Future[HeldRole | None] | None:
        """Renew the lock during a stop. Returns the attempt to resume a lost lock, if one has begun."""
        if resuming is not None and resuming.done() and (held := resuming.result()):
            resuming = None
            self.hold(held)
        if self._renewals is not None:
            self.hear()
            with suppress(Unfit, OSError):  # the earlier times stand
                self.extend(is_working=False)
        if resuming is None and (self._renewals is None or self.holder.lost):
            logger.debug("%s: tries to resume the work lock, because nothing renews it", self._role)
            return self._node.in_background("resume", partial(self._resume, removal, over))
        return resuming

    def _press(self, removal: Removal, limit: StopLimit) -> float:
        """Hurry when half of the time is over, and kill at its end. Returns when to call this again."""
        now_s = boottime_s()
        kill_at_s = limit.kill_at_s
        hurry_at_s = (limit.since_s + kill_at_s) / 2
        if self._renewals is not None and self._lapses:
            kill_at_s = min(kill_at_s, self.holder.kill_at_s)
            hurry_at_s = min(hurry_at_s, (self.holder.expires_s + kill_at_s) / 2)
        if now_s >= kill_at_s:
            removal.kill()
        elif now_s >= hurry_at_s or self._node.ending.is_set():  # at a shutdown, mounts wait for this process
            removal.hurry()
        with suppress(OSError):  # the earlier time stands
            self._node.expect_life_by(kill_at_s if kill_at_s > now_s else inf)
        return min((at_s for at_s in (hurry_at_s, kill_at_s) if at_s > now_s), default=inf)

    def _resume(self, removal: Removal, over: Stop) -> HeldRole | None:
        """Renew the lock again, after a restart of this process or a time without a quorum."""
        while not over.is_set():
            with suppress(PolityError):
                held = self.lock.resume(over)
                if held is None and self._renewals is not None and self.lock.was_unblocked(self.held, over):
                    logger.debug("%s: forgives the stop commands, because of an unblock", self._role)
                    removal.forgive()
                return held
            over.wait(RETRY_S)
        return None


def _is_blocked(removal: Removal, taken_s: float) -> bool:
    return taken_s >= (SLOW_STOP_S if removal.is_stopping else BLOCKED_S)


def _report(removal: Removal, on_blocked: Callable[[str], None], over: Stop) -> None:
    while not over.is_set():
        on_blocked(removal.left)
        over.wait(RETRY_S)
    if removal.gone.done() and removal.gone.result():
        on_blocked("")

"""Answers for the work on this node: from before its start until it was seen to be gone.

Meanwhile the node renews its work lock. Three timers follow each confirmation of that lock, in case this
process fails: the watchdog device, the lifetime of the addresses, and systemd's watchdog for this process.
"""

from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing, suppress
from functools import partial
from math import inf
from typing import NamedTuple, TypeVar

from polity_cli.client.client import Client
from polity_cli.errors import PolityError, Unfit
from polity_cli.run.held_role import HeldRole
from polity_cli.run.holder import Holder
from polity_cli.run.job import Job
from polity_cli.run.renewals import Renewals
from polity_cli.run.work_lock import WorkLock
from polity_cli.system.clock import boottime_s
from polity_cli.system.stop import Stop
from polity_cli.system.threads import complete, shared_future
from polity_cli.units.definition import Definition, Fence, fed_for_s, fenced_bounds
from polity_cli.units.group import Group
from polity_cli.units.removal import Removal
from polity_cli.units.upkeep import Upkeep
from polity_cli.units.waker import Waker
from polity_cli.units.watchdog import Watchdog
from polity_cli.units.watchdog_owner import Claim

T = TypeVar("T")

BLOCKED_S = 5.0
"""A stop that takes longer is reported. Most services stop within a second."""
RETRY_S = 1.0
"""Between two attempts to reach the voters, of which hooks bear one a second."""
_WATCHDOG_LATE_SHARE = 0.05
"""For this share of the lease, systemd waits for polity to act on a deadline."""


class Node(NamedTuple):
    """What a supervisor works with. `notify` sends a state to systemd, and raises OSError."""

    job: Job
    definition: Definition
    client: Client
    group: Group
    upkeep: Upkeep
    watchdog: Watchdog
    waker: Waker
    notify: Callable[[str], None]
    ending: Stop
    """Asks the supervisor to end."""

    def in_background(self, name: str, work: Callable[[], T]) -> Future[T]:
        """Voters may be slow, and the main thread has deadlines to keep."""
        future: Future[T] = shared_future()
        future.add_done_callback(self.waker.wake)
        self.client.dialer.start_thread(f"polity {name}", partial(complete, future, work))
        return future

    def result_of(self, future: Future[T]) -> T:
        while not future.done():
            self.waker.sleep_until(inf)
        return future.result()

    def show(self, status: str) -> None:
        """Set the line that `systemctl status` shows."""
        with suppress(OSError):
            self.notify(f"STATUS={' '.join(status.split())}")

    def expect_life_by(self, at_s: float) -> None:
        """Have systemd kill this process, and then the units, soon after this time. Raises OSError."""
        left_s = at_s + _WATCHDOG_LATE_SHARE * self.job.bounds.lease_s - boottime_s()
        self.notify(f"WATCHDOG_USEC={0 if at_s == inf else max(1, int(left_s * 1e6))}")


class Custody:
    """`timeout_s` is that of the watchdog device, or 0 if this node must not be reset."""

    def __init__(self, node: Node, timeout_s: int) -> None:
        self._node = node
        self._timeout_s = timeout_s
        self._bounds = fenced_bounds(node.job.bounds, timeout_s) if timeout_s else node.job.bounds
        self._lapses = node.definition.fence != Fence.MANUAL
        self.lock = WorkLock(node.job, node.client, self._bounds, lapses=self._lapses)
        self.held: HeldRole | None = None
        self._renewals: Renewals | None = None
        self._extended_s = -inf
        self.is_sick = False
        """Whether failed health checks excuse a stop command that fails."""

    def hold(self, held: HeldRole) -> Holder:
        """Start to renew this lock."""
        self.held, self._renewals = held, Renewals(held, held.new_holder(inf), self._node.waker.wake)
        self._renewals.holder.on_start(boottime_s())
        self._renewals.confirmer.start()
        return self._renewals.holder

    def arm(self, holder: Holder) -> None:
        """Raises Unfit, OSError."""
        if self._timeout_s:
            self._node.watchdog.arm(self._claim(holder))

    def step(self, *, is_working: bool) -> None:
        """Take the latest answers, and extend the timers. Raises Unfit, OSError."""
        if self._renewals is not None:
            self._renewals.step()
            holder = self._renewals.holder
            holder.take_notices()  # the role's holder says the same
            if not holder.lost and holder.deadline_s > self._extended_s:
                self._extended_s = holder.deadline_s
                if self._timeout_s:
                    self._node.watchdog.extend(self._claim(holder))
                self._node.group.keep_addresses(holder.covered_until_s - boottime_s(), may_add=is_working)

    def _claim(self, holder: Holder) -> Claim:
        confirmed_s = holder.deadline_s - self._bounds.grace_s
        return Claim(confirmed_s + fed_for_s(self._bounds, self._timeout_s), self._timeout_s)

    def end(
        self,
        kill_at_s: float,
        on_blocked: Callable[[str], None],
        on_step: Callable[[], object] = lambda: None,
    ) -> bool:
        """Stop the members, and disarm once they are gone. Returns False if the supervisor must end before.

        While the stop takes long, another thread calls `on_blocked` again and again with what is left, and
        with "" at the end.
        """
        node, began_s, over = self._node, boottime_s(), Stop()
        resuming: Future[HeldRole | None] | None = None
        reporting: Future[None] | None = None
        with closing(node.group.stop(is_sick=self.is_sick)) as removal:
            removal.gone.add_done_callback(node.waker.wake)
            while not removal.gone.done():
                on_step()
                with suppress(Unfit, OSError):  # the earlier times stand
                    self.step(is_working=False)
                if resuming is not None and resuming.done() and (held := resuming.result()):
                    resuming = None
                    self.hold(held)
                    continue
                if resuming is None and (self._renewals is None or self._renewals.holder.lost):
                    resuming = node.in_background("resume", partial(self._resume, removal, over))
                wake_s = self._press(removal, began_s, kill_at_s)
                if boottime_s() >= began_s + BLOCKED_S:
                    reporting = reporting or node.in_background(
                        "blocked", partial(_report, removal, on_blocked, over)
                    )
                    if node.ending.is_set() and removal.is_stuck:
                        break
                node.waker.sleep_until(min(wake_s, boottime_s() + RETRY_S))
            is_gone = removal.gone.done() and removal.gone.result()
        over.set()
        if is_gone:
            if reporting is not None:  # the voters may keep that thread busy for a while
                node.show(f"has stopped {node.definition.text}")
            node.watchdog.disarm()
        with suppress(OSError):  # systemd then restarts the supervisor
            node.expect_life_by(inf)
        if self._renewals is not None:
            self._renewals.confirmer.stop()
        if resuming is not None:
            node.result_of(resuming)
        if reporting is not None:
            node.result_of(reporting)
        return is_gone

    def _press(self, removal: Removal, began_s: float, kill_at_s: float) -> float:
        """Hurry when half of the time is over, and kill at its end. Returns when to call this again."""
        now_s, hurry_at_s = boottime_s(), (began_s + kill_at_s) / 2
        if self._renewals is not None and self._lapses:
            kill_at_s = min(kill_at_s, self._renewals.holder.kill_at_s)
            hurry_at_s = min(hurry_at_s, (self._renewals.holder.deadline_s + kill_at_s) / 2)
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
                if held is None and self.held is not None and self.lock.was_unblocked(self.held, over):
                    removal.forgive()
                return held
            over.wait(RETRY_S)
        return None


def _report(removal: Removal, on_blocked: Callable[[str], None], over: Stop) -> None:
    while not over.is_set():
        on_blocked(removal.left)
        over.wait(RETRY_S)
    if removal.gone.done() and removal.gone.result():
        on_blocked("")

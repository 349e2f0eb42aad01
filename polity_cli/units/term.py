"""Runs a unit for one term: for as long as a quorum confirms that this node holds the role.

The limits are those of a command (`run/holder.py`): the stop begins `grace_s` after the last confirmation at
the latest, and KILL follows `kill_grace_s` after that time. A stop that begins earlier has the rest of the
grace too, because a database needs it. systemd takes the place of the watchdog process (`tie.py`).
"""

import os
import re
import signal
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from functools import partial

from polity_cli.run.held_role import HeldRole
from polity_cli.run.holder import Order
from polity_cli.run.lifecycle import Ended
from polity_cli.run.process.checker import Checker
from polity_cli.run.renewals import Renewals, log_notices
from polity_cli.run.runner import ROLE_LOST, UNHEALTHY
from polity_cli.system import files
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from polity_cli.units.group import Group
from polity_cli.units.waker import Waker

SHORTEST_LEASE_S = 3
"""systemd's timers may be a quarter of a second late, and its kill takes a shell and `systemctl`."""
STOPPED = Ended(0, stopped_by=signal.SIGTERM)
"""The end of a unit that a user or a shutdown has stopped. Its work is not finished."""
_WATCHDOG_LATE_SHARE = 0.05
"""For this share of the lease, systemd waits for polity to act on a deadline."""


class Term:
    """`notify` sends a state to systemd, and raises OSError. `stop` asks the supervisor to end."""

    def __init__(self, held: HeldRole, group: Group, notify: Callable[[str], None], stop: Stop) -> None:
        self._held = held
        self._group = group
        self._notify = notify
        self._stop = stop
        self._bounds = held.job.bounds
        self._holder = held.new_holder(self._bounds.longest_s)
        self.has_ended = True
        """Whether no process of the unit is left after `run`."""

    def run(self) -> Ended:
        """Start the unit, and end it. Any exception must end this process, so that systemd ends the unit."""
        held, tie = self._held, self._group.tie
        # The unit may outlive this process for a moment, so the next run here must not take it for ended.
        held.note_survivors()
        if self._holder.step(boottime_s()) is not Order.GO_ON:
            return Ended(ROLE_LOST, lost=self._holder.lost, unstarted=self._holder.lost)
        self._set_watchdog(self._holder.deadline_s)
        self._group.list_members()
        with ExitStack() as undo:
            files.replace(tie.permit, _environment_file(self._environment()), 0o644)
            logger.info("%s holds %s (term %d), and starts %s", *self._names, tie.unit)
            ended = self._hold(undo)
        os.unlink(tie.permit)
        kill_at_s = self._holder.kill_at_s
        with suppress(OSError):  # the earlier time stands
            self._set_watchdog(kill_at_s)
        if ended.lost:
            logger.warning("%s has lost %s (term %d): %s. Stopping %s", *self._names, ended.lost, tie.unit)
        elif ended.unhealthy:
            logger.error("%s gives %s (term %d) back: %s", *self._names, ended.unhealthy)
        self.has_ended = self._group.end(kill_at_s, on_kill=self._stop_watchdog)
        self._stop_watchdog()
        if not self.has_ended:
            return ended._replace(may_run_on=True)
        with suppress(FileNotFoundError):
            os.unlink(tie.members_file)
        unclean = self._group.unclean()
        for name in unclean:
            logger.error("%s did not end cleanly: what it set up may remain on %s", name, held.node)
        return ended._replace(may_run_on=bool(unclean))

    def _hold(self, undo: ExitStack) -> Ended:
        """Returns when the unit must end, or has ended."""
        job, holder, over = self._held.job, self._holder, Stop()
        waker = undo.enter_context(closing(Waker()))
        undo.enter_context(self._stop.waking(waker.wake))
        checker = None
        if job.health is not None:
            checker = Checker(job.health, self._environment())
            undo.callback(run_in_thread, "polity checker", partial(os.waitpid, checker.pid, 0))
            undo.callback(checker.close)
        renewals = Renewals(self._held, holder, waker.wake)
        renewals.confirmer.start()
        undo.callback(renewals.confirmer.stop)
        undo.callback(over.set)
        unit = run_in_thread("polity unit", partial(self._group.run, over))
        unit.add_done_callback(waker.wake)
        holder.on_start(boottime_s())
        while renewals.step() is Order.GO_ON:
            with suppress(OSError):  # the earlier time stands
                self._set_watchdog(holder.deadline_s)
            log_notices(holder)
            if self._stop.is_set() or (unit.done() and not unit.result()):
                holder.stop(boottime_s())
            elif unit.done():
                holder.fail(unit.result(), boottime_s())
            elif waker.sleep_until(holder.wake_s, *([checker.results] if checker else [])) and checker:
                holder.on_checks(checker.read(), boottime_s())
        if holder.lost:
            return Ended(ROLE_LOST, lost=holder.lost)
        return Ended(UNHEALTHY, unhealthy=holder.unhealthy) if holder.unhealthy else STOPPED

    def _set_watchdog(self, at_s: float) -> None:
        """Have systemd kill this process soon after this time. Raises OSError."""
        left_s = at_s + _WATCHDOG_LATE_SHARE * self._bounds.lease_s - boottime_s()
        self._notify(f"WATCHDOG_USEC={max(1, int(left_s * 1e6))}")

    def _stop_watchdog(self) -> None:
        with suppress(OSError):  # systemd then restarts the supervisor
            self._notify("WATCHDOG_USEC=0")

    @property
    def _names(self) -> tuple[str, str, int]:
        return self._held.node, self._held.job.role, self._held.tenure.term

    def _environment(self) -> dict[str, str]:
        node, role, term = self._names
        seat = self._held.job.seat
        return {"POLITY_ROLE": role, "POLITY_NODE": node, "POLITY_TERM": str(term), "POLITY_SEAT": str(seat)}


def _environment_file(variables: dict[str, str]) -> bytes:
    """The content for EnvironmentFile=, see systemd.exec(5)."""
    escaped = partial(re.sub, r'["\\`$]', r"\\\g<0>")
    return "".join(f'{name}="{escaped(value)}"\n' for name, value in variables.items()).encode()

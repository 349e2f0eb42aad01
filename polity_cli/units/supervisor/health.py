"""Starts the members of a term, and tells the role's holder when they fail, or fail their health checks.

Under a pin it only says whether they are up.
"""

import os
from collections.abc import Mapping
from concurrent.futures import Future
from functools import partial

from polity_cli.run.holder import Holder
from polity_cli.run.process.checker import Checker
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger
from polity_cli.system.threads import run_in_thread
from polity_cli.units.supervisor.node import Node
from polity_cli.wire.report import Phase


class Health:
    """Starts the members at once. Raises OSError.

    `is_up` says that they were up under the program that this one has replaced.
    """

    def __init__(self, node: Node, holder: Holder, environment: Mapping[str, str], *, is_up: bool) -> None:
        self.was_stopped = False
        """Whether a person or a shutdown has stopped a member."""
        self.has_failed_checks = False
        self._node = node
        self._holder = holder
        self._environment = environment
        self._are_units_up = is_up
        self._has_restarted = False
        self._checker: Checker | None = None
        node.group.leave_alone(holder.is_pinned)
        self._verdict = self._start_monitor()
        holder.restart_checks(boottime_s(), is_up=is_up)

    @property
    def phase(self) -> Phase:
        has_passed = self._holder.is_pinned or self._holder.has_come_up
        return Phase.UP if self._are_units_up and has_passed else Phase.STARTING

    def step(self) -> None:
        """Pass the monitor's verdict on to the holder, and keep a checker running. Raises OSError."""
        holder = self._holder
        self._node.group.leave_alone(holder.is_pinned)
        if holder.is_pinned:
            self._leave_alone()
        elif self._verdict.done() and self._verdict.result():
            holder.fail(self._verdict.result(), boottime_s())
        elif self._verdict.done():
            logger.debug("%s: ends the term, because a person has stopped a member", self._node.job.role)
            self.was_stopped = True
            holder.stop(boottime_s())
        else:
            self._keep_checking()

    def sleep_until(self, at_s: float) -> None:
        """Sleep until this time, a wake-up or the result of a check."""
        if self._checker is None:
            self._node.waker.sleep_until(at_s)
        elif self._node.waker.sleep_until(at_s, self._checker.results) and not self._has_restarted:
            self._holder.on_checks(self._checker.read(), boottime_s())
            self.has_failed_checks = bool(self._holder.unhealthy)

    def close(self) -> None:
        """End the checks."""
        if self._checker is not None:
            self._checker.close()
            run_in_thread("polity checker", partial(os.waitpid, self._checker.pid, 0))
            self._checker = None

    def _leave_alone(self) -> None:
        self.close()
        self._holder.restart_checks(boottime_s(), is_up=self._are_units_up)
        if self._verdict.done():  # it came just before the pin
            self._verdict = self._start_monitor()

    def _keep_checking(self) -> None:
        if self._has_restarted:
            logger.debug("%s: begins its checks anew, because a member has restarted", self._node.job.role)
            self._has_restarted = False
            self.close()  # a check that is under way would fail
            self._holder.restart_checks(boottime_s(), is_up=False)
        if self._checker is None and self._node.job.health is not None:
            self._checker = Checker(self._node.job.health, self._environment)

    def _start_monitor(self) -> Future[str]:
        verdict = self._node.group.start(self._environment, self._on_up, self._on_restart)
        verdict.add_done_callback(self._node.waker.wake)
        return verdict

    def _on_up(self, is_up: bool) -> None:
        self._are_units_up = is_up
        self._node.waker.wake()

    def _on_restart(self, why: str) -> None:
        self._has_restarted = True
        self._node.waker.wake()

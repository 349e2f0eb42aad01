"""Runs the health checks that a decision wants. The role's `Holder` counts their results."""

import os
from collections.abc import Mapping
from functools import partial
from math import inf
from time import monotonic

from polity_cli.run.holder import Holder
from polity_cli.run.process.checker import Checker
from polity_cli.system.clock import boottime_s
from polity_cli.system.threads import run_in_thread
from polity_cli.units.supervisor.node import NodeParts
from polity_cli.units.supervisor.rules.decision import Checking


class Checks:
    def __init__(self, node: NodeParts) -> None:
        self.passed_s = -inf
        """See `Readiness`."""
        self._node = node
        self._checker: Checker | None = None
        self._changed_s: float | None = None
        self._uncounted: list[list[str] | None] = []

    def keep(self, wanted: Checking, holder: Holder, environment: Mapping[str, str]) -> None:
        """Count the results so far, or else begin anew for a later start. Raises OSError."""
        if wanted.changed_s != self._changed_s:
            self.close()
            self._changed_s = wanted.changed_s
            age_s = monotonic() - wanted.changed_s
            holder.restart_checks(boottime_s() - age_s, is_up=wanted.has_passed)
            if self._node.job.health is not None:
                self._checker = Checker(self._node.job.health, environment)
        elif wanted.may_count and self._uncounted:
            holder.on_checks(self._uncounted.pop(), boottime_s())
            if holder.has_come_up:
                self.passed_s = wanted.changed_s
            self._node.waker.wake()

    def sleep_until(self, at_s: float) -> None:
        """Sleep until this time, a wake-up or the result of a check."""
        if self._checker is None or self._uncounted:
            self._node.waker.sleep_until(at_s)
        elif self._node.waker.sleep_until(at_s, self._checker.results):
            failures = self._checker.read()
            self._uncounted.append(failures)
            if failures and any(failures):  # systemd may not have announced a restart yet
                self._node.group.look_again()

    def close(self) -> None:
        self._changed_s = None
        self._uncounted.clear()
        if self._checker is not None:
            self._checker.close()
            run_in_thread("polity checker", partial(os.waitpid, self._checker.pid, 0))
            self._checker = None

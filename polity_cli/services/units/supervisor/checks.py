"""Runs the health checks that a decision requests. The role's `Holder` counts their results."""

import os
from collections.abc import Mapping
from functools import partial
from math import inf

from polity_cli.roles.run.holder import Holder
from polity_cli.roles.run.process.checker import PROBE_INTERVAL_S, PROBE_PREFIX, Checker
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.rules.decision import HealthCheckPlan
from polity_cli.services.units.supervisor.rules.facts import CheckFacts
from polity_cli.system.clock import boottime_s, monotonic
from polity_cli.system.threads import run_in_thread


class Checks:
    """Runs the service's health checks. A *probe* is an extra check ahead of the configured interval."""

    def __init__(self, node: NodeParts) -> None:
        self.passed_s = -inf
        """See `Readiness`."""
        self.facts = CheckFacts()
        self._node = node
        self._has_probed = False
        self._checker: Checker | None = None
        self._changed_s: float | None = None
        self._uncounted: list[list[str] | None] = []

    def keep(self, wanted: HealthCheckPlan, holder: Holder, environment: Mapping[str, str]) -> None:
        """Count new results, or restart the checks if a unit has restarted. Raises OSError."""
        if wanted.changed_s != self._changed_s:
            self.close()
            self._changed_s = wanted.changed_s
            age_s = monotonic() - wanted.changed_s
            holder.restart_checks(boottime_s() - age_s, is_up=wanted.has_passed)
        elif wanted.may_count and self._uncounted:
            self._count(self._uncounted.pop(), holder)
            if holder.has_come_up or self.facts.is_passing:
                self.passed_s = wanted.changed_s
            self._node.waker.wake()
        health = self._node.spec.health
        if health is None:
            return
        if wanted.probes and not self._has_probed and health.interval_s > PROBE_INTERVAL_S:
            self._has_probed = True
            self._close_checker()
        if self._checker is None:
            self._checker = Checker(health, environment, probes=self._has_probed)

    def _count(self, results: list[str] | None, holder: Holder) -> None:
        """Record the results. Probes bypass the `Holder`, so they affect neither retries nor start period."""
        if results is None:
            holder.on_checks(None, boottime_s())
            return
        for result in results:
            if not result.startswith(PROBE_PREFIX):
                holder.on_checks([result], boottime_s())
            if failure := result.removeprefix(PROBE_PREFIX):
                self.facts = CheckFacts(failures=self.facts.failures + 1, last_failure=failure)
            else:
                self.facts = CheckFacts(is_passing=True)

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
        self._has_probed = False
        self.facts = CheckFacts()
        self._uncounted.clear()
        self._close_checker()

    def _close_checker(self) -> None:
        if self._checker is not None:
            self._checker.close()
            run_in_thread("polity checker", partial(os.waitpid, self._checker.pid, 0))
            self._checker = None

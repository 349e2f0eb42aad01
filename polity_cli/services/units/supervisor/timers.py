"""Sets the three timers that stop a service if its supervisor hangs or dies.

They are systemd's watchdog, the fence, and the lifetime of the virtual IPs. The rules in `rules/` choose the
deadlines. A new supervisor process makes no assumption about the deadlines that its predecessor set.
"""

from contextlib import suppress
from math import inf

from polity_cli.errors import Unfit
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.rules.decision import Timers
from polity_cli.services.units.supervisor.rules.facts import TimerFacts
from polity_cli.services.units.supervisor.work_lock_manager import WorkLockManager
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger, occurrence

_WATCHDOG_LATE_SHARE = 0.05
"""The fraction of the lease for which systemd waits for polity to act on a deadline itself."""


class TimerSetter:
    """Applies the deadlines that the rules request, and tracks whether they have taken effect."""

    def __init__(self, node: NodeParts, lock_manager: WorkLockManager) -> None:
        self._node = node
        self._lock_manager = lock_manager
        self._armed = node.armed_fence()
        self._wanted: Timers | None = None
        self._systemd_deadline_s: float | None = None
        self._failed_arms = 0

    def facts(self) -> TimerFacts:
        """Return the requested timers, whether they are set, and whether the fence is armed."""
        wanted = self._wanted
        is_systemd_set = wanted is not None and wanted.systemd_deadline_s == self._systemd_deadline_s
        are_set = is_systemd_set and self._node.group.addresses.is_kept
        return TimerFacts(wanted, wanted if are_set else None, is_armed=self._armed is not None)

    def set(self, wanted: Timers) -> None:
        """Update the timers that changed.

        Raises Unfit or OSError if a failure requires stopping the service.
        """
        earlier = self._wanted or Timers()
        self._wanted = wanted
        if wanted.systemd_deadline_s != self._systemd_deadline_s:
            self._set_systemd_watchdog(wanted.systemd_deadline_s)
        # Ignore errors during a stop, because the previous timers still apply. Also ignore them while the
        # service is pinned: a virtual IP is added again when its network interface comes back up.
        tolerated = () if wanted.is_working and wanted.has_deadline else (Unfit, OSError)
        if wanted.fence_s is not None and wanted.fence_s != earlier.fence_s:
            with suppress(*tolerated):
                self._set_fence(wanted.fence_s, may_arm=wanted.is_working)
        if wanted.addresses_s is not None and wanted.addresses_s != earlier.addresses_s:
            with suppress(*tolerated):
                self._node.group.addresses.keep(wanted.addresses_s - boottime_s(), may_add=wanted.is_working)

    def _set_systemd_watchdog(self, at_s: float) -> None:
        """Have systemd kill this process, and then the units, soon after this time."""
        left_s = at_s + _WATCHDOG_LATE_SHARE * self._node.spec.bounds.lease_s - boottime_s()
        with suppress(OSError):  # the next step tries again
            self._node.notify(f"WATCHDOG_USEC={0 if at_s == inf else max(1, int(left_s * 1e6))}")
            self._systemd_deadline_s = at_s

    def _set_fence(self, deadline_s: float, *, may_arm: bool) -> None:
        if deadline_s == inf:
            self._disarm()
        elif self._armed is not None:
            self._armed.extend(self._lock_manager.cover(deadline_s))
        elif may_arm:
            self._arm(deadline_s)

    def _arm(self, deadline_s: float) -> None:
        try:
            self._node.fence.arm(self._lock_manager.cover(deadline_s))
        except (Unfit, OSError) as error:
            self._disarm()
            self._failed_arms += 1
            logger.error("the fence cannot be armed: %s", error, extra=occurrence(self._failed_arms))
            raise
        self._armed = self._node.fence

    def _disarm(self) -> None:
        (self._armed or self._node.fence).disarm()
        self._armed = None

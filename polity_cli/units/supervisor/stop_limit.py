"""Decides how long the members of a tie may take to stop, while a quorum confirms the work lock.

That lock keeps other supervisors waiting, so a stop gets the units' own time. But the role of a single
service may also have standbys that ignore the lock. Those wait only for the lease of the role.
"""

from contextlib import suppress

from polity_cli.errors import PolityError
from polity_cli.run import pins
from polity_cli.run.held_role import HeldRole
from polity_cli.run.holder import Holder
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.units.supervisor.node import Node

_QUICK_S = 0.1
"""Most stops are over in this time, and then need no question."""


class StopLimit:
    """The members are killed at `kill_at_s`. The stop has begun at `since_s`."""

    def __init__(self, kill_at_s: float) -> None:
        self.since_s = boottime_s()
        self.kill_at_s = kill_at_s

    def close(self) -> None:
        """Call this when the stop is over."""


def limit_of(node: Node, held: HeldRole, holder: Holder) -> StopLimit:
    """Return the limit of a stop that begins now. `holder` is that of the role."""
    if holder.is_pinned or not node.definition.is_plain:
        return StopLimit(boottime_s() + node.definition.patience_s)
    if holder.unhealthy:
        return StopLimit(holder.kill_at_s)
    return _MovingLimit(node, held, holder.kill_at_s)


class _MovingLimit(StopLimit):
    """Moves on for as long as each node that might start next respects the lock."""

    def __init__(self, node: Node, held: HeldRole, kill_at_s: float) -> None:
        super().__init__(kill_at_s)
        self._node = node
        self._held = held
        self._respectful = {held.node}
        self._closed = Stop()
        node.in_background("stop limit", self._keep_extending)

    def close(self) -> None:
        self._closed.set()

    def _keep_extending(self) -> None:
        pause_s = _QUICK_S
        while not self._closed.wait(pause_s) and boottime_s() < self.kill_at_s:
            with suppress(PolityError):
                self._extend()
            pause_s = self._held.job.bounds.check_s

    def _extend(self) -> None:
        """Renew the role's lease before the look, so that a run that comes after the look waits for it."""
        held = self._held
        role = held.job.role
        asked_s = boottime_s()
        deadline = Deadline(QUERY_TIMEOUT_S)
        with self._node.client.session(self._closed, QUERY_TIMEOUT_S) as session:
            session.renew(role, held.tenure.term, held.job.bounds.lease_s, deadline=deadline)
            unknown = pins.contenders(session, role, deadline) - self._respectful
            ignorers = pins.lock_ignorers(session, role, unknown, deadline)
        self._respectful |= unknown.difference(ignorers)
        if ignorers:
            logger.debug("%s: the stop gets no more time, because %s may ignore the lock", role, ignorers)
            return
        logger.debug("%s: the stop gets more time, because all standbys respect the work lock", role)
        self.kill_at_s = max(self.kill_at_s, asked_s + held.job.bounds.longest_s)

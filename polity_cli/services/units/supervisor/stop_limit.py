"""Extends the time that a plain service has to stop, as long as every standby respects the work lock.

A plain service (`Definition.is_plain`) may have `polity run` standbys, which wait only for the role's lease.
"""

from contextlib import suppress

from polity_cli.errors import PolityError
from polity_cli.roles.run import pins
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_QUICK_S = 0.1
"""The delay before the first extension. Most stops finish within it, and then need no query."""


class StopLimit:
    """Extends the role's lease during a stop. No other node can start the service before `covered_s`."""

    def __init__(self, held: HeldRole) -> None:
        self.covered_s = 0.0
        self._held = held
        self._compatible_nodes = {held.node}

    def keep_extending(self, stop: Stop) -> None:
        pause_s = _QUICK_S
        while not stop.wait(pause_s):
            with suppress(PolityError):
                self._extend(stop)
            pause_s = self._held.spec.bounds.check_s

    def _extend(self, stop: Stop) -> None:
        """Renew the lease before checking the standbys, so that one that appears later has to wait for it."""
        held = self._held
        role = held.spec.role
        asked_s = boottime_s()
        deadline = Deadline(QUERY_TIMEOUT_S)
        with held.client.session(stop, QUERY_TIMEOUT_S) as session:
            session.leases.renew(role, held.tenure.term, held.spec.bounds.lease_s, deadline=deadline)
            unknown = pins.contenders(session, role, deadline) - self._compatible_nodes
            ignorers = pins.nodes_ignoring_work_lock(session, role, unknown, deadline)
        self._compatible_nodes |= unknown.difference(ignorers)
        if ignorers:
            logger.debug("%s: the stop gets no more time, because %s may ignore the lock", role, ignorers)
            return
        logger.debug("%s: the stop gets more time, because all standbys respect the work lock", role)
        self.covered_s = asked_s + held.spec.bounds.longest_s

"""Defines the state that a supervisor passes to the program that replaces it in the same process.

No lease is renewed while Python starts. The old program therefore first has a quorum confirm a longer lease
(`prolong`); voters keep the longer of two leases for the same term. It then passes on the time at which that
lease expires. The new program derives its deadline from that time using its own bounds, so a deadline is
never extended without a confirmation.
"""

from math import ceil
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holding.renewals import Renewals
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.spec import MAX_CLOCK_RATE_RATIO, QUERY_TIMEOUT_S, Bounds, RunSpec
from polity_cli.roles.run.stages import Confirmed
from polity_cli.services.units.resources.starts import StartMark
from polity_cli.services.units.supervisor.orders import Replace
from polity_cli.services.units.supervisor.rules import request_rules
from polity_cli.services.units.supervisor.rules.decision import Readiness
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.stop import Stop


class InheritedLease(NamedTuple):
    """The lease of a role or a work lock. `lease_ends_s` uses `boottime_s`."""

    name: str
    tenure: Tenure
    lease_ends_s: float

    @staticmethod
    def of(renewals: Renewals) -> InheritedLease:
        return InheritedLease(renewals.held.spec.role, renewals.held.tenure, renewals.holder.lease_ends_s)


class InheritedRole(NamedTuple):
    """The role that the old program held. If `lock` is None, the resources were stopped and must restart.

    `work_term` is the term in which the resources started. `timeout_s` is the watchdog device's timeout.
    """

    node: str
    seat: int
    electorate: VoterList
    """The voter list. The next program reads the fields by name, so this one keeps its name."""
    run_lock: RunLock
    role: InheritedLease
    lock: InheritedLease | None = None
    work_term: int = 0
    timeout_s: int = 0
    is_pinned: bool = False
    is_up: bool = False
    marks: dict[str, StartMark] | None = None
    readiness: Readiness | None = None
    """This and `marks` are None only if `lock` is None."""

    def held(self, lease: InheritedLease, spec: RunSpec, client: Client) -> Confirmed:
        """Return the role or the lock under the bounds of the new `spec`."""
        spec = spec._replace(role=lease.name, seat=self.seat)
        confirmed_s = as_confirmed_s(lease.lease_ends_s, spec.bounds)
        held = HeldRole(spec, client, self.node, lease.tenure, self.electorate, self.run_lock, confirmed_s)
        return Confirmed(held)  # by the previous program, whose deadline still applies


class HandoverState(NamedTuple):
    """The state that survives a reload. `was_stopped` means that an operator stopped the service here."""

    holding: InheritedRole | None = None
    was_stopped: bool = False


def as_confirmed_s(lease_ends_s: float, bounds: Bounds) -> float:
    """Return the time of an ordinary confirmation whose lease would end at `lease_ends_s`."""
    return lease_ends_s - bounds.lease_s / MAX_CLOCK_RATE_RATIO


def prolong(order: Replace, renewals: Renewals) -> None:
    """Confirm a lease that outlasts the replacement, and tell the holder. Raises PolityError."""
    held = renewals.held
    bounds = held.spec.bounds
    added_s = ceil(MAX_CLOCK_RATE_RATIO * (request_rules.needed_s(order, bounds) + ANSWER_S))
    longer = bounds._replace(added_lease_s=bounds.added_lease_s + added_s)
    prolonged = held._replace(spec=held.spec._replace(bounds=longer))
    with held.session(QUERY_TIMEOUT_S, Stop()) as session:
        lease_ends_s = boottime_s() + longer.lease_s / MAX_CLOCK_RATE_RATIO
        tenure = prolonged.confirm(session, Deadline(QUERY_TIMEOUT_S))
    renewals.put(as_confirmed_s(lease_ends_s, bounds), tenure)

"""Decides when to fail over from a holder whose lease has expired.

Mutual exclusion does not depend on this module. A failover is a transfer, after which the new holder waits
like any other (`handover.py`). These rules only avoid disturbing a healthy holder.

Given the leases that a quorum reports, the first matching rule applies:

1. The holder has renewed its lease since this run started watching: STAYS.
2. The latest lease is still active, or belongs to a later term: UNKNOWN.
3. The holder's lease has expired: LAPSED, if the holder is a run.
4. The holder has no lease yet: UNKNOWN for `first_lease_s`, and then LAPSED, if the holder is a run.

A single reply never proves that the holder is alive, because a voter resumes its leases after a reboot. A
reboot between two replies even looks like a renewal. A holder that Serf does not show as alive must therefore
renew twice. A voter change also restarts the lease with each copy of its `RenewMany` message, which voters
accept only in the joint epoch. So only two replies from the same stable epoch can prove a renewal.

A run without `--keep` starts its claim with four fixed bytes. This *mark* means that the tenure depends on
its lease.

A live holder can still be replaced by mistake. Replies that are further apart than the lease's slack (13 s by
default, or 24% of `--lease`) can come from voters that each missed different renewals. The only consequence
is a restart of the command.
"""

from collections import Counter
from collections.abc import Collection
from enum import Enum
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.messages import Lease
from polity_cli.core.consensus.tenure import Tenure, is_joint_epoch
from polity_cli.core.operations.holder_kinds import may_expire
from polity_cli.core.operations.own_voter import running_lease
from polity_cli.roles.run.spec import MAX_CLOCK_RATE_RATIO, Bounds, RunSpec
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, boottime_s

FIRST_LEASE_S = 15.0
"""The upper limit for `first_lease_s`.

It allows a winner to wait twice at the local gate (`core/operations/gate.py`), and then for busy hooks.
"""
_UNMARKED_FIRST_LEASE_S = 5.0
"""The same wait for a holder without the mark. It is never replaced, but may be a run with --keep."""


class LeaseVerdict(Enum):
    UNKNOWN = "ask again later"
    STAYS = "it renews its lease, or needs none"
    LAPSED = "it is a run, and its lease is over"


def first_lease_s(bounds: Bounds) -> float:
    """Return how long a winner may take to record its first lease after all earlier leases have expired.

    The voters do not know the winner's bounds yet, so the waiter uses its own, which are usually the same. A
    winner that cannot reach a quorum within its grace period could not keep a command running anyway. A
    winner with longer bounds or a slow `only_if` may be replaced too early, which causes a delay but is safe.
    """
    return min(bounds.grace_s, FIRST_LEASE_S)


def lease_is_over(tenure: Tenure, leases: Collection[Lease]) -> bool:
    """Return whether a run held this tenure and its lease has expired, given a quorum's `leases`."""
    had_lease = any((lease.node, lease.term) == (tenure.holder, tenure.term) for lease in leases)
    return may_expire(tenure) and had_lease and not _may_be_running(tenure, leases)


def _may_be_running(tenure: Tenure, leases: Collection[Lease]) -> bool:
    """Return whether a command may be running.

    As in `handover.py`, only the latest term counts: a voter that was away may show an earlier one.
    """
    latest_term = max((lease.term for lease in leases), default=0)
    if latest_term > tenure.term:
        return True
    return any(lease.older_s or (lease.left_s and lease.term == latest_term) for lease in leases)


class _LeaseReading(NamedTuple):
    """The remaining lease time that a voter first reported after a renewal, and when that reply arrived."""

    left_s: int
    at_s: float


class HolderWatch:
    """Observes the holder's lease during one tenure. `bounds` are those of the observing run."""

    def __init__(self, term: int, bounds: Bounds) -> None:
        self.term = term
        self.has_seen_lease = False
        self._first_lease_s = first_lease_s(bounds)
        self._readings: dict[tuple[bytes, int], _LeaseReading] = {}
        """The reading of the latest renewal, keyed by voter and epoch."""
        self._renewals: Counter[bytes] = Counter()
        """The number of renewals seen at each voter."""
        self._no_lease_since_s: float | None = None

    def evaluate(self, session: Session, role: str, tenure: Tenure, deadline: Deadline) -> LeaseVerdict:
        """Read the leases from a quorum, and return the verdict on the holder.

        `tenure` must have just been reported by a quorum. Raises NoQuorum, SerfError.
        """
        asked_s = boottime_s()
        leases = session.leases.latest(role, deadline=deadline)
        holders_leases = [lease for lease in leases if lease.term == tenure.term]
        if _may_be_running(tenure, leases):
            return self._evaluate_renewals(
                holders_leases, asked_s, is_alive=seems_alive(session, tenure.holder)
            )
        if holders_leases:
            return LeaseVerdict.LAPSED if lease_is_over(tenure, leases) else LeaseVerdict.STAYS
        return self._evaluate_without_lease(tenure, asked_s)

    def _evaluate_renewals(
        self, holders_leases: Collection[Lease], asked_s: float, *, is_alive: bool
    ) -> LeaseVerdict:
        """Count the holder's renewals while any lease may be active. The holder may not have one yet."""
        self.has_seen_lease = True
        self._no_lease_since_s = None
        for lease in holders_leases:
            if self._is_renewed(lease, asked_s):
                self._renewals[lease.voter] += 1
        needed = 1 if is_alive else 2
        return (
            LeaseVerdict.STAYS if max(self._renewals.values(), default=0) >= needed else LeaseVerdict.UNKNOWN
        )

    def _evaluate_without_lease(self, tenure: Tenure, asked_s: float) -> LeaseVerdict:
        if self._no_lease_since_s is None:
            self._no_lease_since_s = boottime_s()
        wait_limit_s = self._first_lease_s if tenure.kind.expires else _UNMARKED_FIRST_LEASE_S
        if asked_s - self._no_lease_since_s < wait_limit_s:
            return LeaseVerdict.UNKNOWN
        return LeaseVerdict.LAPSED if tenure.kind.expires else LeaseVerdict.STAYS

    def _is_renewed(self, lease: Lease, asked_s: float) -> bool:
        """Return whether a voter reports more lease time than could remain from its earlier reading."""
        if is_joint_epoch(lease.epoch):
            return False
        key = lease.voter, lease.epoch
        reading = _LeaseReading(lease.left_s, boottime_s())
        earlier = self._readings.setdefault(key, reading)
        # At least this much time has passed on the voter's clock.
        passed_s = int(max(0.0, asked_s - earlier.at_s) / MAX_CLOCK_RATE_RATIO)
        if lease.left_s <= max(0, earlier.left_s - passed_s):
            return False
        self._readings[key] = reading
        return True


def seems_alive(session: Session, node: str | None) -> bool:
    """Return whether Serf showed the node alive at the session's last operation."""
    return any(member.name == node and member.status == MemberStatus.ALIVE for member in session.last_members)


def gives_up_on(session: Session, spec: RunSpec, seat: str, tenure: Tenure) -> bool:
    """Return whether a plain lock that does not wait can tell, without a query, that the seat is in use."""
    if not spec.takes_over_by_default or spec.wait or not seems_alive(session, tenure.holder):
        return False
    lease = running_lease(session, seat)
    return lease is not None and lease.term == tenure.term


class DeadRunDetector:
    """Detects dead runs for a drain or a pause, including those that died before their first lease."""

    def __init__(self) -> None:
        self._watches: dict[tuple[str, int], HolderWatch] = {}

    def has_lapsed(self, session: Session, role: str, tenure: Tenure, deadline: Deadline) -> bool:
        """Return whether the role is held by a run whose lease has expired. Raises NoQuorum, SerfError."""
        watch = self._watches.setdefault((role, tenure.term), HolderWatch(tenure.term, Bounds()))
        return watch.evaluate(session, role, tenure, deadline) is LeaseVerdict.LAPSED

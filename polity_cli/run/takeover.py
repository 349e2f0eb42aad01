"""Decides when a run takes its role from another run whose lease is over.

Commands stay apart whatever this module concludes: a take-over is a transfer, after which the new holder
waits like any other (`handover.py`). These rules only keep a run from disturbing a role that is in use.

By the leases that a quorum knows, the first line that fits applies:

    the holder's lease was renewed since this run began to watch it                      STAYS
    the latest lease still runs, or belongs to a later term                              UNKNOWN
    the holder's lease is over                                                           LAPSED for a run
    the holder has no lease yet                     UNKNOWN for `first_lease_s`, then LAPSED for a run

A single answer never shows that a holder lives, because a voter resumes its leases after a reboot. A reboot
between two answers even looks like a renewal. So a holder that Serf does not show alive must renew twice.
A change of the electorate restarts the lease with each copy of its `RenewMany`, which voters accept only in
the joint epoch. So only two answers of the same stable epoch can show a renewal.

A run without `--keep` starts its claim with four fixed bytes. This *mark* says that the tenure is of no use
without its lease.

A living holder can still be deposed: answers that lie further apart than the lease's slack (13 s by default,
0.24 of `--lease`) can come from voters that each missed other renewals. That costs a restart of the command.
"""

from collections import Counter
from collections.abc import Collection
from enum import Enum
from typing import NamedTuple

from polity_cli.client.session import Session
from polity_cli.consensus.messages import Lease
from polity_cli.consensus.tenure import Tenure, is_joint_epoch
from polity_cli.run.job import CLOCKS_DIFFER, Bounds
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, boottime_s

FIRST_LEASE_S = 15.0
"""The longest `first_lease_s`: enough for a winner to wait at the gate twice, and then for busy hooks."""
_UNMARKED_FIRST_LEASE_S = 5.0
"""For a holder without the mark. It is never deposed, but may be a run of an earlier version."""


class LeaseVerdict(Enum):
    UNKNOWN = "ask again later"
    STAYS = "it renews its lease, or needs none"
    LAPSED = "it is a run, and its lease is over"


def first_lease_s(bounds: Bounds) -> float:
    """Return how long a winner may take for its first lease, after all earlier leases are over.

    No voter knows the winner's bounds yet, so a waiter goes by its own: the runs of a role usually have the
    same. A winner that cannot reach a quorum within its grace could not keep a command running either. A
    winner with longer bounds or a slow `only_if` may be deposed too early. That costs time, but no safety.
    """
    return min(bounds.grace_s, FIRST_LEASE_S)


def lease_is_over(tenure: Tenure, leases: Collection[Lease]) -> bool:
    """Whether a run held the role in this tenure, and its lease is over by these answers of a quorum."""
    had_lease = any((lease.node, lease.term) == (tenure.holder, tenure.term) for lease in leases)
    return tenure.is_of_a_run and had_lease and not _may_run(tenure, leases)


def _may_run(tenure: Tenure, leases: Collection[Lease]) -> bool:
    """Return whether a command may be running.

    As in `handover.py`, only the latest term counts: a voter that was away may show an earlier one.
    """
    latest_term = max((lease.term for lease in leases), default=0)
    if latest_term > tenure.term:
        return True
    return any(lease.older_s or (lease.left_s and lease.term == latest_term) for lease in leases)


class _LeaseReading(NamedTuple):
    """The seconds that a voter has first shown of a renewal, and when that answer arrived."""

    left_s: int
    at_s: float


class HolderWatch:
    """What a run has seen of the leases in one tenure of its role. `bounds` are the run's own."""

    def __init__(self, term: int, bounds: Bounds) -> None:
        self.term = term
        self.has_seen_lease = False
        self._first_lease_s = first_lease_s(bounds)
        self._readings: dict[tuple[bytes, int], _LeaseReading] = {}
        """Of the latest renewal, by voter and epoch."""
        self._renewals: Counter[bytes] = Counter()
        """By voter."""
        self._idle_since_s: float | None = None

    def judge(self, session: Session, role: str, tenure: Tenure, deadline: Deadline) -> LeaseVerdict:
        """Ask a quorum for the leases. A quorum must just have named `tenure`. Raises NoQuorum, SerfError."""
        asked_s = boottime_s()
        leases = session.leases(role, deadline=deadline)
        holders_leases = [lease for lease in leases if lease.term == tenure.term]
        if _may_run(tenure, leases):
            return self._judge_renewals(holders_leases, asked_s, is_alive=seems_alive(session, tenure.holder))
        if holders_leases:
            return LeaseVerdict.LAPSED if lease_is_over(tenure, leases) else LeaseVerdict.STAYS
        return self._judge_without_lease(tenure, asked_s)

    def _judge_renewals(
        self, holders_leases: Collection[Lease], asked_s: float, *, is_alive: bool
    ) -> LeaseVerdict:
        """Count the holder's renewals while any lease may still run. The holder may have none yet."""
        self.has_seen_lease = True
        self._idle_since_s = None
        for lease in holders_leases:
            if self._is_renewed(lease, asked_s):
                self._renewals[lease.voter] += 1
        needed = 1 if is_alive else 2
        return (
            LeaseVerdict.STAYS if max(self._renewals.values(), default=0) >= needed else LeaseVerdict.UNKNOWN
        )

    def _judge_without_lease(self, tenure: Tenure, asked_s: float) -> LeaseVerdict:
        if self._idle_since_s is None:
            self._idle_since_s = boottime_s()
        patience_s = self._first_lease_s if tenure.is_leased else _UNMARKED_FIRST_LEASE_S
        if asked_s - self._idle_since_s < patience_s:
            return LeaseVerdict.UNKNOWN
        return LeaseVerdict.LAPSED if tenure.is_leased else LeaseVerdict.STAYS

    def _is_renewed(self, lease: Lease, asked_s: float) -> bool:
        """Return whether a voter shows more time than can be left of its earlier reading."""
        if is_joint_epoch(lease.epoch):
            return False
        key = lease.voter, lease.epoch
        reading = _LeaseReading(lease.left_s, boottime_s())
        earlier = self._readings.setdefault(key, reading)
        passed_s = int(max(0.0, asked_s - earlier.at_s) / CLOCKS_DIFFER)  # by the voter's clock, at least
        if lease.left_s <= max(0, earlier.left_s - passed_s):
            return False
        self._readings[key] = reading
        return True


def seems_alive(session: Session, node: str | None) -> bool:
    """Return whether Serf showed the node alive at the session's last operation."""
    return any(member.name == node and member.status == MemberStatus.ALIVE for member in session.last_members)


class DeadRunDetector:
    """Tells a drain or a pause which runs are dead, also those that died before their first lease."""

    def __init__(self) -> None:
        self._watches: dict[tuple[str, int], HolderWatch] = {}

    def has_lapsed(self, session: Session, role: str, tenure: Tenure, deadline: Deadline) -> bool:
        """Return whether a run holds the role whose lease is over. Raises NoQuorum, SerfError."""
        watch = self._watches.setdefault((role, tenure.term), HolderWatch(tenure.term, Bounds()))
        return watch.judge(session, role, tenure, deadline) is LeaseVerdict.LAPSED

"""Derives systemd's watchdog, the fence deadline and the virtual IP lifetimes from the two leases."""

from math import inf

from polity_cli.services.units.supervisor.rules.decision import Timers
from polity_cli.services.units.supervisor.rules.facts import LeaseFacts

_PINNED_LIFETIME_S = 600.0
"""Long enough for a virtual IP to survive any reload, but finite so that it does not look static."""


def at_work(role: LeaseFacts, lock: LeaseFacts) -> Timers:
    """Return the timers for a service that is running and not pinned."""
    deadline_s = min(role.deadline_s, lock.deadline_s)
    return Timers(deadline_s, lock.deadline_s, lock.covered_until_s, is_working=True)


def under_pin(lock: LeaseFacts, now_s: float) -> Timers:
    """Return the timers for a pinned service, which keeps running without a quorum."""
    addresses_s = next_renewal_s(lock, now_s) + _PINNED_LIFETIME_S
    return Timers(inf, inf, addresses_s, is_working=True, has_deadline=False)


def during_stop(lock: LeaseFacts | None, kill_at_s: float, now_s: float) -> Timers:
    """Return timers that follow the lock for as long as it is confirmed, and otherwise run out."""
    systemd_deadline_s = kill_at_s if kill_at_s > now_s else inf
    if lock is None or lock.lost:
        return Timers(systemd_deadline_s)
    if not lock.has_deadline:
        return under_pin(lock, now_s)._replace(systemd_deadline_s=systemd_deadline_s, is_working=False)
    return Timers(systemd_deadline_s, lock.deadline_s, lock.covered_until_s)


def next_renewal_s(lock: LeaseFacts, now_s: float) -> float:
    """Return when to renew the virtual IPs while pinned, when no lease confirmation triggers a renewal."""
    period_s = min(lock.bounds.heartbeat_s, _PINNED_LIFETIME_S / 2)
    return (now_s // period_s + 1) * period_s

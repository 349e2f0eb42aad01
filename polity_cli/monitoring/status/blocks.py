"""Finds the periods in which a service was blocked, by comparing the logs of its role and its work lock.

A service is blocked when its role has left a node that still holds the work lock. Nothing records this
directly, because that node may be down. A very slow stop therefore looks the same as a block.

On an overloaded node, where systemd needs 2 seconds to get from one resource to the next, a stop that takes
over 5 seconds can also be reported as blocked for a moment. If `polity service add` caused that stop, it
keeps the old definition and has to be run again.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.tenure import PAUSED, kind_of_claim
from polity_cli.monitoring.view.role_uses import HAND_OVER_S
from polity_cli.roles.run.reasons import UNBLOCKED


class BlockedPeriod(NamedTuple):
    """A period in which no node could start the service, because it might still be running on `node`.

    The times are Unix times.
    """

    node: str
    since: int
    until: int | None
    """None if the service is still blocked."""


class _LockPeriod(NamedTuple):
    """Consecutive terms in which one node held the work lock. Pinning and unpinning each start a new term."""

    node: str
    since: int
    can_lapse: bool
    end: HistoryEntry | None = None

    @property
    def was_unblocked(self) -> bool:
        return self.end is not None and self.end.reason.startswith(UNBLOCKED)


def blocks_in(
    role_log: Sequence[HistoryEntry], lock_log: Sequence[HistoryEntry], now: int
) -> Iterator[BlockedPeriod]:
    """Yield the blocks, oldest first. Both logs are newest first."""
    for period in _lock_periods(lock_log):
        until = None if period.end is None else period.end.at
        shortest_s = 1 if period.was_unblocked else HAND_OVER_S
        later = _terms_after(period.node, role_log, up_to=(until or now) - shortest_s)
        if later and later[0].at >= period.since and _has_prevented_start(period, later):
            yield BlockedPeriod(period.node, later[0].at, until)


def _lock_periods(lock_log: Sequence[HistoryEntry]) -> Iterator[_LockPeriod]:
    """Yield the periods in which a node held the work lock, oldest first."""
    period = None
    for entry in reversed(lock_log):
        if period is not None and entry.holder != period.node:
            yield period._replace(end=entry)
            period = None
        if entry.holder is not None:
            since = entry.at if period is None else period.since
            period = _LockPeriod(entry.holder, since, can_lapse=kind_of_claim(entry.claim).expires)
    if period is not None:
        yield period


def _terms_after(node: str, role_log: Sequence[HistoryEntry], up_to: int) -> list[HistoryEntry]:
    """Return the terms that have followed the node's last term, oldest first, as of the time `up_to`."""
    later: list[HistoryEntry] = []
    for entry in role_log:
        if entry.at > up_to:
            continue
        if entry.holder == node:
            return later
        later.insert(0, entry)
    return []


def _has_prevented_start(period: _LockPeriod, later: Sequence[HistoryEntry]) -> bool:
    """Return whether the lock actually prevented a start.

    The lock of a dead node also remains in the log for as long as no other node requests it.
    """
    if period.was_unblocked or not period.can_lapse:
        return True
    if any(entry.holder not in (None, PAUSED) for entry in later):  # that node had to wait
        return True
    return not later[0].ending.is_withdrawn  # a node that releases its role is alive

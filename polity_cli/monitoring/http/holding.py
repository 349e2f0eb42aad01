"""Decides when a node may return 200 for a role, so that two nodes never do so at the same time.

A node reads the role's tenure from a quorum, and returns 200 only until VALID_S after that read *started*. No
later tenure had been decided when the read started, so a holder's last 200 comes at most VALID_S after the
next tenure was decided. The next holder can see its own tenure, or the vacancy before it, only after that
decision. It waits for WAIT_S from the *end* of the first read that showed either.

The rule does not depend on any message arriving: a node that is partitioned or hung stops returning 200 on
its own. It does require that no clock runs more than 10% fast or slow, which is also the largest correction
that Linux allows (adjtimex(2)).
"""

from typing import NamedTuple

from polity_cli.core.consensus.tenure import Tenure

VALID_S = 2.0
"""How long a reading stays valid.

It must be longer than a slow read, but still short, because a new holder waits slightly longer than this.
"""
WAIT_S = 2.5
"""How long a new holder waits before it returns 200.

It is at least VALID_S times the ratio of the fastest clock to the slowest, 1.1 / 0.9.
"""
REFRESH_S = 0.75
"""A request that finds an older reading still uses it, but also starts a new read."""


class TenureReading(NamedTuple):
    """The latest tenure of a role, as a quorum reported it in a read that started at `started_s`.

    `wait_from_s` is the end of the first read which showed that all earlier holders had lost the role.
    """

    tenure: Tenure
    started_s: float
    wait_from_s: float


def updated(
    previous: TenureReading | None, tenure: Tenure, started_s: float, ended_s: float
) -> TenureReading:
    """Return the reading after one more read. Reads must not overlap."""
    if previous is not None and (_is_same(previous.tenure, tenure) or _fills(previous.tenure, tenure)):
        return TenureReading(tenure, started_s, previous.wait_from_s)
    return TenureReading(tenure, started_s, ended_s)


def is_valid(reading: TenureReading, now_s: float) -> bool:
    return now_s < reading.started_s + VALID_S


def holds(node: str, reading: TenureReading, now_s: float) -> bool:
    """Return whether `node` may answer that it holds the role."""
    has_waited = now_s >= reading.wait_from_s + WAIT_S
    return reading.tenure.holder == node and is_valid(reading, now_s) and has_waited


def _is_same(previous: Tenure, current: Tenure) -> bool:
    # Claims are random, so the same term of a role in another cluster has a different claim.
    return (previous.term, previous.claim) == (current.term, current.claim)


def _fills(vacancy: Tenure, current: Tenure) -> bool:
    """Return whether `current` directly follows a vacancy, with no other holder in between."""
    return (
        vacancy.is_vacant
        and bool(vacancy.claim)
        and current.term == vacancy.term + 1
        and current.claim_before == vacancy.claim
    )

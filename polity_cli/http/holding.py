"""When a node may tell a load balancer that it holds a role: never two nodes at the same time.

A node reads the role's tenure from a quorum, and says yes only while it is less than VALID_S since that
reading *began*. A later tenure had not been decided at that moment, so every yes of a holder ends at most
VALID_S after the next tenure was decided. The next holder sees that tenure, or the vacancy before its own,
only after it was decided, and waits WAIT_S from the *end* of the first reading that showed it.

No message has to arrive for that, and a node that is cut off or hangs says no by itself. But the clocks of
the nodes must run at most a tenth too fast or too slow, which is also the most that Linux allows when
it corrects them (adjtimex(2)).
"""

from typing import NamedTuple

from polity_cli.consensus.tenure import Tenure

VALID_S = 2.0
WAIT_S = 2.5
"""More than VALID_S by the ratio of the fastest clock and the slowest, 1.1 / 0.9."""


class Known(NamedTuple):
    """The newest tenure of a role that a quorum reported, by a reading that began at `begun_s`.

    `free_s` is the end of the first reading that showed the end of all earlier holders.
    """

    tenure: Tenure
    begun_s: float
    free_s: float


def updated(before: Known | None, tenure: Tenure, begun_s: float, ended_s: float) -> Known:
    """Return what is known after one more reading. Readings come one after the other."""
    is_free = before is not None and (_is_same(before.tenure, tenure) or _fills(before.tenure, tenure))
    return Known(tenure, begun_s, before.free_s if before is not None and is_free else ended_s)


def is_valid(known: Known, now_s: float) -> bool:
    return now_s < known.begun_s + VALID_S


def wait_s(known: Known, now_s: float) -> float:
    """Return for how long an earlier holder may still say yes."""
    return max(0.0, known.free_s + WAIT_S - now_s)


def holds(node: str, known: Known, now_s: float) -> bool:
    """Return whether `node` may say that it holds the role."""
    return known.tenure.holder == node and is_valid(known, now_s) and not wait_s(known, now_s)


def _is_same(before: Tenure, now: Tenure) -> bool:
    # Claims are random, so those of a role in another polity differ.
    return (before.term, before.claim) == (now.term, now.claim)


def _fills(vacancy: Tenure, now: Tenure) -> bool:
    """True if `now` is the very next tenure after a vacancy, so that no other holder came between."""
    return (
        vacancy.is_vacant
        and bool(vacancy.claim)
        and now.term == vacancy.term + 1
        and now.claim_before == vacancy.claim
    )

"""Detects a crash loop from the log of a service's role."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from polity_cli.run.reasons import Cause, Ending, ending_of
from polity_cli.status.work import SeatFacts

_CRASHES = 3
"""This many in a row are no accident."""
_BRIEF_S = 600
"""A command that fails after this time has done its work for the most part."""
_STEADY_S = 60
"""A service has recovered once it has run this long, and twice as long as in its recent failures."""
_RESTART_S = 15
"""A unit starts its command again within this time, and cron takes a minute."""


class PastRun(NamedTuple):
    """A tenure that is over. The seat was vacant for `vacant_s` after it."""

    node: str
    reason: str
    lasted_s: float
    vacant_s: float


def recent_crashes(seat: SeatFacts, waiting: Sequence[str], now_s: float) -> list[PastRun]:
    """Return the crashes since the service last recovered, newest first. Too few count as none."""
    returns_to_a_node = _returns_to_a_node(seat, waiting, now_s)
    crashes: list[PastRun] = []
    for run in _past_runs(seat, now_s):
        if not (_has_failed_soon(run) or (returns_to_a_node and _was_restarted(run))):
            crashes = []
        elif _has_recovered(run.lasted_s, crashes):
            crashes = [run]
        else:
            crashes.insert(0, run)
    if len(crashes) < _CRASHES:
        return []
    if not seat.tenure.is_vacant and _has_recovered(seat.age_s(now_s), crashes):
        return []
    return crashes


def is_between_tries(vacant: SeatFacts, now_s: float) -> bool:
    """Whether a vacancy is so short that a crashing service may yet start again."""
    return vacant.age_s(now_s) < _STEADY_S


def _past_runs(seat: SeatFacts, now_s: float) -> Iterator[PastRun]:
    """Yield the runs in the log, oldest first. The entry after a run says when and why it has ended."""
    for index in reversed(range(len(seat.log) - 1)):
        start = seat.log[index + 1]
        end = seat.log[index]
        next_start_at = seat.log[index - 1].at if index else now_s
        if start.holder is not None:
            yield PastRun(start.holder, seat.reason_at(index), end.at - start.at, next_start_at - end.at)


def _returns_to_a_node(seat: SeatFacts, waiting: Sequence[str], now_s: float) -> bool:
    """Whether a node has had the role twice of late, or waits for it again.

    That tells a service that keeps ending with 0 from nodes that take one turn each.
    """
    holders = [entry.holder for entry in seat.log if entry.holder and now_s - entry.at <= _BRIEF_S]
    turns = [*holders, *waiting]
    return len(set(turns)) < len(turns)


def _has_failed_soon(run: PastRun) -> bool:
    return ending_of(run.reason).is_failure and run.lasted_s <= _BRIEF_S


def _was_restarted(run: PastRun) -> bool:
    """Whether the run has ended with 0 after a moment, and the next one has followed at once."""
    has_succeeded = ending_of(run.reason) == Ending(Cause.ENDED, 0)
    return has_succeeded and run.lasted_s <= _STEADY_S and run.vacant_s <= _RESTART_S


def _has_recovered(ran_s: float, crashes: Sequence[PastRun]) -> bool:
    longest_s = max((crash.lasted_s for crash in crashes), default=0)
    return ran_s > max(_STEADY_S, 2 * longest_s)

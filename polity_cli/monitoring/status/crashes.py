"""Detects a crash loop from the log of a service's role."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from polity_cli.core.consensus.endings import Cause, Ending
from polity_cli.monitoring.status.work import SeatFacts

_CRASHES = 3
"""This many consecutive crashes count as a crash loop."""
_CRASH_WINDOW_S = 600
"""A command that fails after running longer than this does not count as crashing."""
_STEADY_S = 60
"""A service has recovered once it has run this long, and twice as long as in its recent failures."""
_RESTART_S = 15
"""A systemd unit restarts its command within this time, whereas cron takes a minute."""


class PastRun(NamedTuple):
    """A tenure that is over. The seat was vacant for `vacant_s` after it."""

    node: str
    reason: str
    ending: Ending
    lasted_s: float
    vacant_s: float


def recent_crashes(seat: SeatFacts, standbys: Sequence[str], now_s: float) -> list[PastRun]:
    """Return the crashes since the service last recovered, newest first.

    The list is empty if there are fewer than `_CRASHES`.
    """
    returns_to_a_node = _returns_to_a_node(seat, standbys, now_s)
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
    """Return whether a vacancy is so recent that a crashing service may still be restarted."""
    return vacant.age_s(now_s) < _STEADY_S


def _past_runs(seat: SeatFacts, now_s: float) -> Iterator[PastRun]:
    """Yield the runs in the log, oldest first. The entry after a run says when and why it has ended."""
    for index in reversed(range(len(seat.log) - 1)):
        start = seat.log[index + 1]
        end = seat.log[index]
        next_start_at = seat.log[index - 1].at if index else now_s
        if start.holder is not None:
            yield PastRun(
                start.holder,
                seat.reason_at(index),
                seat.ending_at(index),
                end.at - start.at,
                next_start_at - end.at,
            )


def _returns_to_a_node(seat: SeatFacts, standbys: Sequence[str], now_s: float) -> bool:
    """Return whether a node recently held the role twice, or held it and is waiting for it again.

    This distinguishes a service that keeps exiting with status 0 from a command that each node runs once.
    """
    holders = [entry.holder for entry in seat.log if entry.holder and now_s - entry.at <= _CRASH_WINDOW_S]
    turns = [*holders, *standbys]
    return len(set(turns)) < len(turns)


def _has_failed_soon(run: PastRun) -> bool:
    return run.ending.is_failure and run.lasted_s <= _CRASH_WINDOW_S


def _was_restarted(run: PastRun) -> bool:
    """Return whether the run quickly exited with status 0, and the next run started immediately."""
    has_succeeded = run.ending == Ending(Cause.ENDED, 0)
    return has_succeeded and run.lasted_s <= _STEADY_S and run.vacant_s <= _RESTART_S


def _has_recovered(ran_s: float, crashes: Sequence[PastRun]) -> bool:
    longest_s = max((crash.lasted_s for crash in crashes), default=0)
    return ran_s > max(_STEADY_S, 2 * longest_s)

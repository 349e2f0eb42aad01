"""Applies a restart back-off to a service that keeps becoming unhealthy on one node after another.

Each unhealthy run exits without telling its successor, so the failures are counted from the role's log.
"""

from collections.abc import Sequence

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.history import HistoryEntry, unhealthy_streak
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.errors import Busy
from polity_cli.roles.run.spec import RunSpec
from polity_cli.system.clock import Deadline, backoff_s, time

_FIRST_DELAY_S = 5.0
"""The initial delay between starts. It is longer than a restart by systemd takes."""
_MAX_DELAY_S = 60.0
"""The maximum delay, which limits how long a repaired service stays down."""
_FAILURES_TO_DELAY_ALL = 6
"""After this many failures, nodes that have not tried yet also wait.

Otherwise the service would cycle rapidly through a large cluster.
"""
_LOG_ENTRIES_TO_READ = 4 * _FAILURES_TO_DELAY_ALL
"""How much of the log to read. Each run adds two entries, and some runs end in other ways."""


class RetryDelayed(Busy):
    """The seat is vacant, but this node waits because the service has just failed."""


def restart_delay_for(
    session: Session, spec: RunSpec, role: str, vacancy: Tenure
) -> tuple[float, Busy] | None:
    """Return how long to delay requesting a vacant seat and why, or None for no delay. Raises NoQuorum."""
    log = session.tenures(
        role, current=vacancy, limit=_LOG_ENTRIES_TO_READ, deadline=Deadline(spec.query_timeout_s)
    )
    left_s = pause_s(log, session.node, time())
    if not left_s:
        return None
    why = f"it has repeatedly become unhealthy, so the next start is delayed by {left_s:.0f} s"
    return left_s, RetryDelayed(why, hint="`polity log` shows the causes")


def pause_s(log: Sequence[HistoryEntry], node: str, now: float) -> float:
    """Return the remaining delay for `node` at `now`, given a log whose latest entry is a vacancy.

    The delay counts from the start of the last run, so a service that ran for a while restarts immediately.
    """
    streak = unhealthy_streak(log)
    if len(streak) < 2 or streak[0] != log[0]:
        return 0.0
    terms = {end.term - 1 for end in streak}
    runs = [entry for entry in log if entry.term in terms]
    if not runs:
        return 0.0
    has_tried = any(run.holder == node for run in runs)
    if not has_tried and len(streak) < _FAILURES_TO_DELAY_ALL:
        return 0.0
    delay_s = backoff_s(len(streak) - 1, _FIRST_DELAY_S, _MAX_DELAY_S)
    left_s = max(0.0, runs[0].at + delay_s - now)
    return min(left_s, delay_s)  # the voters' clocks may be ahead

"""Merges the nodes' records of one job, and accounts for each scheduled time that has no run.

These functions are pure. A time counts as missed only if the voters have shown that no node used it. The mere
lack of a record proves nothing, because a node may be silent, have left, or have had a full disk.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from math import inf
from typing import NamedTuple

from polity_cli.jobs.results.history_records import STILL_ACTIVE, AttemptRecord, RunState


class HistoryLine(NamedTuple):
    """Consecutive records of a job with the same node and result. `longest_s` is None without a duration."""

    role: str
    first: AttemptRecord
    last: AttemptRecord
    runs: int
    longest_s: float | None


def attempts_in(records: Iterable[AttemptRecord]) -> list[AttemptRecord]:
    """Return the most informative record of each attempt, oldest first."""
    latest: dict[tuple[float, str, int, str], AttemptRecord] = {}
    for record in records:
        key = record.begun_at, record.slot, record.attempt, record.node
        known = latest.get(key)
        if (
            known is None
            or record.took_s is not None
            or (known.took_s is None and record.state is RunState.RUNNING)
        ):
            latest[key] = record
    return [latest[key] for key in sorted(latest)]


def timeline(
    attempts: Sequence[AttemptRecord], due: Mapping[str, int], overdue_at: float
) -> list[AttemptRecord]:
    """Return the runs, and one record for each skipped or unexplained time, oldest first.

    `due` has the job's slots up to now, with their Unix times. The latest slots may still start, so they are
    left out unless they were due before `overdue_at`.
    """
    runs = [run for run in attempts if run.state is not RunState.SKIPPED]
    # A manual run is another attempt, or takes the slot that the scheduler has missed.
    explained = {run.slot for run in runs if not run.is_manual or _is_on_time(run, due)}
    used = {run.previous for run in runs} - {run.slot for run in runs if run.attempt == 1}
    skips = defaultdict[str, list[AttemptRecord]](list)
    for skip in attempts:
        if skip.state is RunState.SKIPPED and skip.slot not in explained and skip.slot not in used:
            skips[skip.slot].append(skip)

    newest = max((run.slot for run in attempts), default="")
    unexplained = sorted(due.keys() - explained - skips.keys())
    gaps = {
        slot: AttemptRecord(slot, 1, due[slot], RunState.NO_RECORD)
        for slot in unexplained
        if due[slot] < overdue_at or slot < newest
    }
    for run in runs if gaps else ():
        if run.previous:
            for slot in unexplained[
                bisect_right(unexplained, run.previous) : bisect_right(unexplained, run.slot)
            ]:
                if slot in gaps:
                    gaps[slot] = gaps[slot]._replace(state=RunState.MISSED)
    return sorted([*runs, *map(_merged, skips.values()), *gaps.values()], key=lambda run: run.begun_at)


def _is_on_time(manual: AttemptRecord, due: Mapping[str, int]) -> bool:
    """Return whether a manual run has overtaken the scheduled one, which starts within its minute."""
    return manual.attempt == 1 and manual.begun_at < due.get(manual.slot, 0) + 60


def _merged(skips: Sequence[AttemptRecord]) -> AttemptRecord:
    """Return one record for a time that several nodes have skipped."""
    reasons = {skip.node: skip.reason for skip in sorted(skips, key=lambda skip: skip.node)}
    first = skips[0]._replace(took_s=None, node=skips[0].node if len(reasons) == 1 else "")
    if len(set(reasons.values())) == 1:
        return first
    return first._replace(reason="; ".join(f"on {node}, {reason}" for node, reason in reasons.items()))


def with_latest_slot(records: Sequence[AttemptRecord], used: str) -> list[AttemptRecord]:
    """Mark the times after `used` as missed, because a quorum has reported that as the job's latest slot."""
    return [
        run._replace(state=RunState.MISSED) if run.state is RunState.NO_RECORD and run.slot > used else run
        for run in records
    ]


def with_overruns(records: Sequence[AttemptRecord], latest_due: str) -> Iterator[AttemptRecord]:
    """Explain the times that were missed during a long run, for which a timer starts nothing."""
    busy_until = 0.0
    for run in records:
        if run.state is not RunState.MISSED or run.begun_at >= busy_until:
            yield run
        elif run.slot != latest_due or busy_until < inf:  # The latest is still waiting for its turn.
            yield run._replace(state=RunState.SKIPPED, reason=STILL_ACTIVE)
        took_s = inf if run.state is RunState.RUNNING else run.took_s or 0
        busy_until = max(busy_until, run.begun_at + took_s)


def lines_of(role: str, records: Iterable[AttemptRecord], *, folds: bool) -> list[HistoryLine]:
    """Return a line for each record, or with `folds` for each sequence of equal results."""
    groups = (list(group) for _, group in groupby(records, _result)) if folds else ([run] for run in records)
    return [
        HistoryLine(
            role,
            group[0],
            group[-1],
            len(group),
            max((run.took_s for run in group if run.took_s is not None), default=None),
        )
        for group in groups
    ]


def _result(run: AttemptRecord) -> tuple[object, ...]:
    # The number of a manual attempt only counts how often someone has started the job.
    return run.node, run.state, run.exit_code, run.reason, 0 if run.is_manual else run.attempt

"""Implements `polity slots`, which lists the latest scheduled runs of a job."""

from collections.abc import Sequence
from datetime import tzinfo

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.common.terminal import printable, say
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.slot import is_after
from polity_cli.core.consensus.tenure import check_role
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations import uses
from polity_cli.core.operations.reports import cluster_time, read_reports
from polity_cli.core.wire.report import Origin
from polity_cli.errors import RoleUnfilled, SlotFailed
from polity_cli.roles.run.slots.cron import cron_zone, slot_of, warnings_about, zone_named
from polity_cli.roles.run.slots.runs import (
    SHARED_ROLE_HINT,
    SlotOutcome,
    SlotRun,
    due_slots,
    read_runs,
    schedule_start,
    with_missed,
    with_pauses,
)
from polity_cli.system.clock import Deadline
from polity_cli.system.local_time import local_time

_TENURES_PER_SLOT = 8
"""How many log entries are read per slot.

It is enough to reach back to a pause: a run and a pause each add two tenures to the log.
"""


@click.command(
    cls=Command,
    short_help="List the latest runs of a job, and their results.",
    exits=(2, 3, 4, 5, 7, 8, 130),
    meanings={3: "the latest run was missed, was interrupted, or failed", 4: "ROLE has no runs yet"},
    example="polity slots backup",
)
@click.argument("role")
@click.option(
    "-n",
    "count",
    type=click.IntRange(1, 100),
    default=7,
    show_default=True,
    metavar="COUNT",
    help="How many slots to list.",
)
@click.option(
    "--slot",
    "line",
    metavar="'CRON LINE'",
    help="List only the runs of this cron schedule, for example if two jobs share ROLE.",
)
@with_options
def slots(role: str, count: int, line: str | None, options: Options) -> int:
    """List the latest scheduled runs (slots) of ROLE, newest last, with their start time, node and result.

    The list is read from a quorum of the voters, so you can run this on any node. It includes missed runs,
    by the schedule and time zone of the latest run. A run counts as missed five minutes after its scheduled
    time, or after the job's --start-within if that is longer. Each attempt made by --retries or --rerun has
    its own line, and the last attempt determines the result.

    The exit status is 0 if the latest run succeeded, is still running, was skipped during a pause, or has no
    recorded result.
    """
    check_role(role)
    if line is not None:
        slot_of(line)  # rejects a bad schedule before connecting
        for warning in warnings_about(line):
            say(f"polity: {warning}")

    with open_invocation("slots", options) as invocation:
        session = invocation.connect()
        runs = invocation.with_retries(lambda: _read_slots(session, role, count, line, invocation.deadline))
        listed = list(dict.fromkeys(run.slot for run in runs))[:count]
        runs = [run for run in runs if run.slot in listed]
        if any(run.fate is SlotOutcome.MISSED for run in runs):
            limit = _TENURES_PER_SLOT * len(runs)
            log = invocation.with_retries(
                lambda: session.tenures(role, limit=limit, deadline=invocation.deadline)
            )
            runs = with_pauses(runs, log)
        return invocation.report(_answer(role, runs, invocation.seconds()))


def _read_slots(
    session: Session, role: str, count: int, line: str | None, deadline: Deadline
) -> list[SlotRun]:
    """Return at least `count` slots, newest first, with those that `line` or the recorded schedule missed."""
    name = session.name_of(role, deadline=deadline)
    use = uses.read(session, name, deadline, trust_ledger=False) or RoleUse(Kind.LOCK)
    schedule = line or use.line
    zone = _zone_of(use, schedule)
    due = _due_slots(session, name, schedule, zone, count, deadline, is_recorded=line is None) if zone else []

    def counts(run: SlotRun) -> bool:
        return run.attempt == 1 and (line is None or run.slot in due or not run.has_other_schedule(line))

    runs = read_runs(session, role, count, deadline=deadline, counts=counts)
    if line is not None or zone is None:
        return with_missed(runs, due, line)
    start = schedule_start(runs, schedule, zone)
    return with_missed(runs, [slot for slot in due if runs and is_after(slot, start)])


def _zone_of(use: RoleUse, schedule: str) -> tzinfo | None:
    """Return the time zone in which to look for missed runs, or None if they cannot be known."""
    if not use.line:
        return cron_zone() if schedule else None
    zone = zone_named(use.zone)
    if zone is None:
        say(f"polity: cannot list missed runs: install tzdata for the job's time zone {use.zone}")
    return zone


def _due_slots(
    session: Session, role: str, line: str, zone: tzinfo, count: int, deadline: Deadline, *, is_recorded: bool
) -> list[str]:
    """Return the latest slots that must have started, by the voters' clocks and the job's --start-within."""
    voters = [node.name for node in session.members() if node.is_live_voter]
    reports = read_reports(session, {*voters, session.node}, roles=[role], fresh_s=None, deadline=deadline)
    jobs = [*report.work for report in reports.values()]
    # `polity job add` changes a schedule at once, but only the next run records that.
    if is_recorded and jobs and all(job.origin == Origin.TIMER and job.line != line for job in jobs):
        return []
    start_within_s = max((job.start_within_s for job in jobs), default=0)
    return due_slots(line, zone, count, cluster_time(reports, voters), start_within_s)


def _answer(role: str, runs: Sequence[SlotRun], seconds: float) -> Answer:
    """Return the answer for `runs`, which are newest first."""
    data = {
        "role": role,
        "outcome": "none" if not runs else "good" if runs[0].is_good else "bad",
        "slots": [run.data() for run in reversed(runs)],
        "seconds": seconds,
    }
    if not runs:
        hint = "only jobs and `polity run --slot` have scheduled runs. For other roles, use `polity log ROLE`"
        return Answer(data, error=RoleUnfilled(f"{role} has no scheduled runs yet", hint=hint))
    error = None
    if not runs[0].is_good:
        hint = SHARED_ROLE_HINT if runs[0].fate is SlotOutcome.MISSED and runs[0].reason else ""
        error = SlotFailed(
            f"{_attempt_prefix(runs[0], 'for ')}the slot {runs[0].slot} of {role} {runs[0].how_it_ended}",
            hint=hint,
        )
    return Answer(data, "\n".join(_lines(runs)), error)


def _attempt_prefix(run: SlotRun, suffix: str = "") -> str:
    return f"attempt {run.attempt} {suffix}" if run.attempt > 1 else ""


def _lines(runs: Sequence[SlotRun]) -> list[str]:
    """Return the table of slots, oldest first."""
    rows = []
    for run in reversed(runs):
        started = "" if run.begun_at is None else local_time(run.begun_at)
        rows.append(
            (run.slot, started, printable(run.node or ""), _attempt_prefix(run) + printable(run.how_it_ended))
        )
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(f"{cell:<{width}}" for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]

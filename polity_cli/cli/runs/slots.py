"""Implements `polity slots`, which lists the latest scheduled runs of a job."""

from collections.abc import Sequence

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.common.terminal import printable, say
from polity_cli.core.consensus.tenure import check_role
from polity_cli.core.operations.reports import cluster_time, read_reports
from polity_cli.errors import RoleUnfilled, SlotFailed
from polity_cli.roles.run.slots.cron import warnings_about
from polity_cli.roles.run.slots.runs import (
    SHARED_ROLE_HINT,
    SlotOutcome,
    SlotRun,
    due_slots,
    read_runs,
    with_missed,
    with_pauses,
)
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
    example="polity slots backup --slot '0 3 * * *'",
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
    help="List only the runs of this cron schedule, including those that were missed.",
)
@with_options
def slots(role: str, count: int, line: str | None, options: Options) -> int:
    """List the latest scheduled runs (slots) of ROLE, newest last, with their start time, node and result.

    The list is read from a quorum of the voters, so you can run this on any node. With --slot, it also shows
    missed runs; a run counts as missed five minutes after its scheduled time, or after the job's
    --start-within if that is longer. Each attempt made by --retries or --rerun has its own line, and the last
    attempt determines the result.

    The exit status is 0 if the latest run succeeded, is still running, was skipped during a pause, or has no
    recorded result.
    """
    check_role(role)
    due = [] if line is None else due_slots(line, count)
    for warning in [] if line is None else warnings_about(line):
        say(f"polity: {warning}")

    def counts(run: SlotRun) -> bool:
        return run.attempt == 1 and (line is None or run.slot in due or not run.has_other_schedule(line))

    with open_invocation("slots", options) as invocation:
        session = invocation.connect()
        if line is not None:
            voters = [node.name for node in session.members() if node.is_live_voter]
            reports = read_reports(
                session, {*voters, session.node}, roles=[role], fresh_s=None, deadline=invocation.deadline
            )
            limits = [work.start_within_s for report in reports.values() for work in report.work]
            due = due_slots(line, count, cluster_time(reports, voters), max(limits, default=0))
        runs = invocation.with_retries(
            lambda: read_runs(session, role, count, deadline=invocation.deadline, counts=counts)
        )
        runs = with_missed(runs, due, line)
        listed = list(dict.fromkeys(run.slot for run in runs))[:count]
        runs = [run for run in runs if run.slot in listed]
        if any(run.fate is SlotOutcome.MISSED for run in runs):
            limit = _TENURES_PER_SLOT * len(runs)
            log = invocation.with_retries(
                lambda: session.tenures(role, limit=limit, deadline=invocation.deadline)
            )
            runs = with_pauses(runs, log)
        return invocation.report(_answer(role, runs, invocation.seconds()))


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

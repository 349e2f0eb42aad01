"""`polity slots ROLE`."""

from collections.abc import Sequence

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.common.results import local_time
from polity_cli.cli.common.terminal import printable, say
from polity_cli.client.reports import cluster_time, read_reports
from polity_cli.consensus.tenure import check_role
from polity_cli.errors import RoleUnfilled, SlotFailed
from polity_cli.run.slots.cron import warnings_about
from polity_cli.run.slots.runs import (
    SHARED_ROLE_HINT,
    SlotOutcome,
    SlotRun,
    due_slots,
    read_runs,
    with_missed,
    with_pauses,
)

_TENURES_PER_SLOT = 8
"""Enough to reach back to a pause: a run and a pause each add two tenures to the log."""


@click.command(
    cls=Command,
    short_help="List the latest runs of a job, and how each ended.",
    exits=(2, 3, 4, 5, 7, 8, 130),
    meanings={3: "no: the latest slot was missed, was cut off, or failed"},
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
    help="List only this cron line's slots, and also those in which its command did not start.",
)
@with_options
def slots(role: str, count: int, line: str | None, options: Options) -> int:
    """List the latest slots of ROLE, newest last: when and where each command started, and how it ended.

    The list comes from a quorum of the voters, so this works on any node. With --slot it also shows the
    scheduled times that were missed; a time counts as missed after five minutes. For monitoring, the exit
    code is 0 if the command of the latest slot exited with 0 or is running, or if the role was paused. A slot
    has a line for each attempt of --retries or --rerun, and its last attempt counts.
    """
    check_role(role)
    due = [] if line is None else due_slots(line, count)
    for warning in [] if line is None else warnings_about(line):
        say(f"polity: {warning}")

    def counts(run: SlotRun) -> bool:
        return run.attempt == 1 and (line is None or run.slot in due or not run.is_of_another(line))

    with open_invocation("slots", options) as invocation:
        session = invocation.connect()
        if line is not None:
            voters = [node.name for node in session.members() if node.is_live_voter]
            reports = read_reports(session, voters, roles=(), fresh_s=None, deadline=invocation.deadline)
            due = due_slots(line, count, cluster_time(reports, voters)) if reports else due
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
        hint = "`polity run ROLE --slot ...` uses slots; `polity log ROLE` lists all terms"
        return Answer(data, error=RoleUnfilled(f"no command has begun for a slot of {role}", hint=hint))
    error = None
    if not runs[0].is_good:
        hint = SHARED_ROLE_HINT if runs[0].fate is SlotOutcome.MISSED and runs[0].reason else ""
        error = SlotFailed(
            f"{_attempt(runs[0], 'for ')}the slot {runs[0].slot} of {role} {runs[0].how_it_ended}", hint=hint
        )
    return Answer(data, "\n".join(_lines(runs)), error)


def _attempt(run: SlotRun, then: str = "") -> str:
    return f"attempt {run.attempt} {then}" if run.attempt > 1 else ""


def _lines(runs: Sequence[SlotRun]) -> list[str]:
    """Return the table of slots, oldest first."""
    rows = []
    for run in reversed(runs):
        started = "" if run.begun_at is None else local_time(run.begun_at)
        rows.append(
            (run.slot, started, printable(run.node or ""), _attempt(run) + printable(run.how_it_ended))
        )
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(f"{cell:<{width}}" for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]

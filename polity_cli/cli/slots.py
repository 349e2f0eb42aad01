"""`polity slots ROLE`."""

from collections.abc import Sequence

import click

from polity_cli.cli.command import Answer, Invocation, run_in_session
from polity_cli.cli.options import Command, Options, with_options
from polity_cli.cli.results import local_time
from polity_cli.cli.terminal import printable
from polity_cli.consensus.tenure import check_role
from polity_cli.errors import RoleUnfilled, SlotFailed
from polity_cli.run.slots import SlotRun, due_slots, slot_runs, with_missed

_ENTRIES = 4
"""Tenures to read for each slot. A slot has two in the log, and other changes of hands add some."""


@click.command(
    cls=Command,
    short_help="List the latest slots of ROLE, and how each ended.",
    exits=(2, 3, 4, 5, 7, 8, 130),
    meanings={3: "no: the latest slot was missed, was cut off, or ended with an error"},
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
    help="Also list the times of this cron line at which no command began.",
)
@with_options
def slots(role: str, count: int, line: str | None, options: Options) -> None:
    """List the latest slots of ROLE, the newest last: when each command began, where, and how it ended.

    The list comes from a quorum of the voters, so any node can tell. With --slot it also shows the times of
    the cron line that were missed; a time counts as missed after five minutes. A monitoring system can look
    at the exit code: 0 if the command of the latest slot is running or ended with 0.
    """
    check_role(role)
    due = [] if line is None else due_slots(line, count)

    def ask(invocation: Invocation) -> Answer:
        entries = invocation.with_retries(
            lambda: invocation.session.tenures(role, limit=_ENTRIES * count, deadline=invocation.deadline)
        )
        return _answer(role, with_missed(slot_runs(entries), due)[:count], invocation.seconds())

    run_in_session("slots", options, ask)


def _answer(role: str, runs: Sequence[SlotRun], seconds: float) -> Answer:
    """The answer with these slots, the newest first."""
    data = {
        "command": "slots",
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
        error = SlotFailed(f"the slot {runs[0].slot} of {role} {runs[0].how_it_ended}")
    return Answer(data, "\n".join(_lines(runs)), error)


def _lines(runs: Sequence[SlotRun]) -> list[str]:
    """The table of slots, the oldest first."""
    rows = []
    for run in reversed(runs):
        began = "" if run.begun_at is None else local_time(run.begun_at)
        rows.append((run.slot, began, printable(run.node or ""), printable(run.how_it_ended)))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(f"{cell:<{width}}" for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]

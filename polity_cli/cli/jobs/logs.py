"""Implements `polity job logs`, which shows the saved output of a job's latest attempts."""

import re
from collections.abc import Sequence

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import (
    Command,
    Options,
    with_options,
)
from polity_cli.cli.common.terminal import printable
from polity_cli.cli.jobs.history import incomplete_error, parse_time
from polity_cli.core.consensus.tenure import check_role
from polity_cli.errors import RoleUnfilled, Unfit
from polity_cli.jobs.results.history import History
from polity_cli.jobs.results.logs import (
    AttemptLog,
    latest_attempts,
    logs_of,
    recorded_attempts,
    with_own_times,
)
from polity_cli.jobs.results.output import KEPT_ATTEMPTS, KEPT_FAILURES
from polity_cli.jobs.schedulers.names import journal_command
from polity_cli.roles.run.slots.cron import slot_at
from polity_cli.roles.run.slots.runs import SlotRun
from polity_cli.system.local_time import local_time

_SHOWN_FAILURES = 5


def _scheduled_time(_: click.Context, __: click.Parameter, text: str | None) -> str | None:
    try:
        return None if text is None else slot_at(int(parse_time(text)))
    except ValueError, OverflowError:
        raise click.BadParameter("use a time such as 03:00, 'yest. 03:00' or '2026-11-24 03:00'") from None


@click.command(
    cls=Command,
    short_help="Show the output of a job's latest run, or of its failures.",
    exits=(2, 4, 5, 7, 8, 130),
    meanings={4: "there is no such run", 8: "the output of the last attempt cannot be shown"},
    example="polity job logs backup",
)
@click.argument("role", metavar="JOB")
@click.option("--failed", is_flag=True, help="Show the latest failures.")
@click.option(
    "--at", "slot", metavar="TIME", callback=_scheduled_time, help="Show the run scheduled for TIME."
)
@click.option(
    "-n",
    "count",
    type=click.IntRange(1, KEPT_FAILURES),
    metavar="COUNT",
    help=f"How many attempts to show [default: all of one run, or {_SHOWN_FAILURES} failures].",
)
@with_options
def logs(role: str, failed: bool, slot: str | None, count: int | None, options: Options) -> int:
    """Show the output of a job's latest attempts, newest last.

    polity keeps the last 32 KiB of each attempt. With a systemd timer, the full output is in the journal of
    the node that ran it. Other nodes and users get the output only if Serf has an RPC token or the job has
    --shared-output, and never if it has --private-output.
    """
    with open_invocation("job logs", options) as invocation:
        if failed or slot:
            return invocation.report(_search(invocation, check_role(role), count, failed=failed, slot=slot))
        return invocation.report(_latest(invocation, check_role(role), count))


def _latest(invocation: Invocation, role: str, count: int | None) -> Answer:
    """Show the latest attempts that the voters know."""
    session = invocation.connect()
    runs = invocation.with_retries(lambda: latest_attempts(session, role, count, invocation.deadline))
    if not runs:
        raise RoleUnfilled(
            f"no job named {role} has run yet",
            hint="run `polity job list` to see the jobs and their next run times",
        )
    logs = list(logs_of(session, invocation.settings, role, runs))
    return _answer(role, with_own_times(session, invocation.settings, role, logs))


def _search(
    invocation: Invocation, role: str, count: int | None, *, failed: bool, slot: str | None
) -> Answer:
    """Show the latest recorded attempts that have failed, or were made for `slot`, or both."""
    session = invocation.connect()
    history = History(session, invocation.settings, role, since_at=0)
    runs = [
        run
        for run in recorded_attempts(session, history, role)
        if slot in (None, run.slot) and not (failed and run.is_good)
    ]
    incomplete = incomplete_error(history.missing)
    if not runs:
        raise incomplete or RoleUnfilled(
            f"no {'failure' if failed else 'run'} of {role} is recorded{f' for {slot}' if slot else ''}",
            hint="run `polity job history` to see the runs of all jobs",
        )
    count = count or (KEPT_ATTEMPTS if slot else _SHOWN_FAILURES)
    notes = [str(incomplete)] if incomplete else []
    if len(runs) > count:
        notes.append(f"showing the last {count} of {len(runs)} attempts; use -n for more")
    logs = list(logs_of(session, invocation.settings, role, runs[-count:]))
    return _answer(role, logs)._replace(note="\n".join(f"polity: {note}" for note in notes))


def _answer(role: str, logs: Sequence[AttemptLog]) -> Answer:
    error = None
    if logs[-1].why_missing:
        error = Unfit("cannot show the output of the last attempt", hint=logs[-1].why_missing)
    data = {"role": role, "attempts": [_data(log) for log in logs]}
    return Answer(data, "\n\n".join(_format_attempt(role, log) for log in logs), error)


def _data(log: AttemptLog) -> dict[str, object]:
    return {
        "run": log.run.data(),
        "state": log.output.state,
        "output": None if log.why_missing else log.output.text,
        "bytes": log.output.size,
    }


def _format_attempt(role: str, log: AttemptLog) -> str:
    output = log.output
    lines = [_heading(log.run)]
    if output.size > len(output.tail):
        rest = (
            f"; for the rest, run `{journal_command(role)}` on {log.run.node}" if output.has_journal else ""
        )
        lines.append(f"(showing the end of {output.size:,} bytes{rest})")
    if output.tail:
        lines += re.split(r"\r*\n|\r", output.text.rstrip("\r\n").expandtabs())
    else:
        lines.append(f"({log.why_missing or 'no output'})")
    return "\n".join(map(printable, lines))


def _heading(run: SlotRun) -> str:
    when = run.slot if run.begun_at is None else local_time(run.begun_at)
    where = f"{run.node}, " if run.node else ""
    attempt = f"attempt {run.attempt} " if run.attempt > 1 else ""
    return f"{where}{when}, {attempt}{run.how_it_ended}"

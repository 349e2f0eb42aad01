"""Implements `polity job logs`, which shows the saved output of a job's latest attempts."""

import re

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import (
    Command,
    Options,
    with_options,
)
from polity_cli.cli.common.terminal import printable
from polity_cli.core.consensus.tenure import check_role
from polity_cli.errors import RoleUnfilled, Unfit
from polity_cli.jobs.results.logs import AttemptLog, latest_attempts, logs_of
from polity_cli.jobs.results.output import KEPT_ATTEMPTS
from polity_cli.jobs.schedulers.names import journal_command
from polity_cli.roles.run.slots.runs import SlotRun
from polity_cli.system.local_time import local_time


@click.command(
    cls=Command,
    short_help="Show the output of a job's latest run.",
    exits=(2, 4, 5, 7, 8, 130),
    meanings={4: "the job has not run yet", 8: "the output of the last attempt cannot be shown"},
    example="polity job logs backup",
)
@click.argument("role")
@click.option(
    "-n",
    "count",
    type=click.IntRange(1, KEPT_ATTEMPTS),
    metavar="COUNT",
    help="How many attempts to show [default: all attempts of the latest scheduled run].",
)
@with_options
def logs(role: str, count: int | None, options: Options) -> int:
    """Show the output of a job's latest attempts, newest last.

    polity keeps the last 32 KiB of each attempt. With a systemd timer, the full output is in the journal of
    the node that ran it. Other nodes and users get the output only if Serf has an RPC token or the job has
    --shared-output, and never if it has --private-output.
    """
    with open_invocation("job logs", options) as invocation:
        return invocation.report(_carry_out(invocation, check_role(role), count))


def _carry_out(invocation: Invocation, role: str, count: int | None) -> Answer:
    session = invocation.connect()
    runs = invocation.with_retries(lambda: latest_attempts(session, role, count, invocation.deadline))
    if not runs:
        raise RoleUnfilled(
            f"no job named {role} has run yet",
            hint="run `polity job list` to see the jobs and their next run times",
        )
    logs = list(logs_of(session, invocation.settings, role, runs))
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

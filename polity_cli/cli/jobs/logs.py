"""Implements `polity job logs`, which shows the saved output of a job's latest attempts."""

import re

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.common.terminal import printable
from polity_cli.errors import RoleUnfilled, Unfit
from polity_cli.jobs.results.logs import AttemptLog, latest_attempts, logs_of
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.roles.run.slots.runs import SlotRun
from polity_cli.system.local_time import local_time


def carry_out(invocation: Invocation, role: str, count: int | None) -> Answer:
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
        journal = JobUnits.of(role).journal_command
        rest = "" if output.in_crontab else f"; for the rest, run `{journal}` on {log.run.node}"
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

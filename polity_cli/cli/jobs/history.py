"""Implements `polity job history`, which lists the runs that the nodes have recorded."""

from collections.abc import Mapping
from datetime import date, datetime, timedelta
from time import localtime, strftime

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import Command, Location, Options, Seconds, json_option, with_location
from polity_cli.core.consensus.tenure import check_role
from polity_cli.errors import RoleUnfilled, Unfit
from polity_cli.jobs.results.history import History
from polity_cli.jobs.results.history_records import RunState
from polity_cli.jobs.results.history_timeline import HistoryLine
from polity_cli.jobs.results.logs import last_lines
from polity_cli.monitoring.status.node_problems import duration
from polity_cli.system.clock import DAY_S, time, utc

_STARTED = RunState.RUNNING, RunState.DONE, RunState.FAILED, RunState.INTERRUPTED
_HEADINGS = "TIME", "JOB", "NODE", "DURATION", "RESULT"
_MAX_DAYS = 31
"""Each scheduled time of the period is computed, so a longer one could take very long."""


def _check_period(_: click.Context, __: click.Parameter, period_s: float) -> float:
    if not 0 < period_s <= _MAX_DAYS * DAY_S:
        raise click.BadParameter(f"use a duration of up to {_MAX_DAYS}d, such as 12h")
    return period_s


@click.command(
    cls=Command,
    short_help="List the runs of all jobs, and their results.",
    exits=(2, 4, 7, 8, 130),
    meanings={4: "JOB is unknown", 8: "the list is incomplete, because a node has sent no records"},
    example="polity job history --failed",
)
@click.argument("role", metavar="[JOB]", required=False)
@click.option(
    "--since",
    type=Seconds(),
    callback=_check_period,
    default="24h",
    show_default=True,
    metavar="DURATION",
    help="How far to look back, such as 90m or 7d.",
)
@click.option("--failed", is_flag=True, help="Omit successful and running runs.")
@click.option("--each", is_flag=True, help="Give each run its own line.")
@json_option
@with_location
def history(
    role: str | None, since: float, failed: bool, each: bool, as_json: bool, location: Location
) -> int:
    """List the runs of JOB or of all jobs, newest last. This works on any node, and without a quorum.

    Consecutive runs with the same node and result share a line, which shows their longest duration. A failure
    shows its last line of output, if you may read that. A scheduled time without a run is shown as "missed"
    if it is certain that no node ran the job, and otherwise as "no record". It appears after five minutes or
    the job's --start-within, because the run may start late.
    """
    with open_invocation("job history", Options(as_json=as_json, location=location)) as invocation:
        role = None if role is None else check_role(role)
        return invocation.report(_carry_out(invocation, role, since, failed=failed, each=each))


def _carry_out(
    invocation: Invocation, role: str | None, since_s: float, *, failed: bool, each: bool
) -> Answer:
    session = invocation.connect()
    since_at = time() - since_s
    records = History(session, invocation.settings, role, since_at)
    if role and not records.has_jobs and not records.missing:
        raise RoleUnfilled(
            f"no node has records of a job named {role}",
            hint="run `polity job list` to see the jobs. Only those from `polity job add` have records",
        )
    lines = records.lines(folds=not each)
    if failed:
        lines = [line for line in lines if line.last.state not in (RunState.DONE, RunState.RUNNING)]
    causes = last_lines(session, invocation.settings, [(line.role, line.last) for line in lines])
    shown = [(line, causes.get((line.role, line.last))) for line in lines]
    error = incomplete_error(records.missing)
    if invocation.options.as_json:
        runs = [_data(line, cause) for line, cause in shown]
        return Answer({"runs": runs, "silent": list(records.missing)}, error=error)
    if not lines:
        return Answer(
            {}, f"no {'failures' if failed else 'runs'} are recorded in the last {duration(since_s)}", error
        )
    return Answer({}, "\n".join(terminal.columns([_HEADINGS, *(_row(*each) for each in shown)])), error)


def incomplete_error(missing: Mapping[str, str]) -> Unfit | None:
    """Return the error that names the nodes whose records are missing, if there are any."""
    if not missing:
        return None
    causes = "; ".join(f"{node} {cause}" for node, cause in missing.items())
    return Unfit(f"some runs may be missing, because {causes}", hint="run `polity status` to check the nodes")


def _data(line: HistoryLine, cause: str | None) -> dict[str, object]:
    run = line.last
    return {
        "role": line.role,
        "node": run.node or None,
        "state": run.state,
        "count": line.runs,
        "begun": utc(int(line.first.begun_at)),
        "last_begun": utc(int(run.begun_at)),
        "scheduled": run.slot,
        "attempt": run.attempt,
        "manual": run.is_manual,
        "duration_s": line.longest_s,
        "exit_code": run.exit_code,
        "reason": run.reason,
        "last_line": cause,
    }


def _row(line: HistoryLine, cause: str | None) -> tuple[str, ...]:
    run = line.last
    result = run.state.replace("_", " ")
    if run.exit_code:
        result += f" with status {run.exit_code}"
    if line.runs > 1:
        kind = "manual " if run.is_manual else ""
        until = _time(run.begun_at, known_day=date.fromtimestamp(line.first.begun_at))
        each = "with" if run.state is RunState.NO_RECORD else "all"
        noun = "runs" if run.state in _STARTED else "scheduled times"
        result = f"{line.runs} {kind}{noun} until {until}, {each} {result}"
    elif run.is_manual:
        result = f"manual run, {result}"
    if run.attempt > 1 and not run.is_manual:
        result = f"retry {run.attempt - 1}, {result}"
    took_s = max(0, time() - run.begun_at) if run.state is RunState.RUNNING else line.longest_s
    took = "-" if took_s is None else f"{took_s:.1f} s" if took_s < 0.95 else duration(took_s)
    result = ": ".join(filter(None, (result, run.reason, cause)))
    return _time(line.first.begun_at), line.role, run.node or "-", took, result


def parse_time(text: str) -> float:
    """Return the Unix time of an ISO time, or of a time as the history shows it. Raises ValueError."""
    *day_words, clock = text.split() or [""]
    today = date.fromtimestamp(time())
    days = {"": today, "yest.": today - timedelta(days=1)}
    days |= {f"{(day := today - timedelta(days=ago)):%b %d}": day for ago in range(366, -1, -1)}
    if ":" in clock[:3] and (named := days.get(" ".join(day_words))):
        text = f"{named} {clock:0>5}"
    return datetime.fromisoformat(text).timestamp()


def _time(at: float, known_day: date | None = None) -> str:
    """Format a Unix time in the local time zone. Its day is omitted if that is today or `known_day`."""
    day = date.fromtimestamp(at)
    today = date.fromtimestamp(time())
    prefix = "" if day in (today, known_day) else "yest. " if day == today - timedelta(days=1) else "%b %d "
    return strftime(f"{prefix}%H:%M", localtime(at))

"""Implements `polity job add`: validates the job, installs it, and reports when and where it runs."""

from contextlib import nullcontext
from datetime import UTC, datetime
from typing import Any

import click

from polity_cli.cli.common.adding import describe_differences, dry_run_option, preview, replace_option
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import (
    Location,
    Options,
    json_option,
    seconds_option,
    with_location,
)
from polity_cli.cli.jobs import redirection
from polity_cli.cli.jobs.adding import JobChecker, install, plan_changes
from polity_cli.cli.jobs.job import EXAMPLE
from polity_cli.cli.jobs.options import JobCommand, definition_of
from polity_cli.cli.jobs.redefinition import check_nothing_omitted
from polity_cli.core.wire.report import WorkReport
from polity_cli.errors import PolityError
from polity_cli.jobs import admission
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.effects import describe_job_on_other_nodes
from polity_cli.jobs.schedulers import choice
from polity_cli.jobs.schedulers.scheduler import JobPlan, Scheduler
from polity_cli.roles.run.slots.cron import current_datetime
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.system.clock import utc
from polity_cli.system.shell import shell_line

_SHOWN_TIMES = 3


@click.command(
    cls=JobCommand,
    short_help="Add a job on this node, or change it.",
    exits=(2, 8, 126, 127, 130),
    meanings={8: "you are neither root nor the agent's user, or the job needs cron and cannot use it"},
    example=EXAMPLE,
)
@seconds_option(
    "--timeout",
    QUERY_TIMEOUT_S,
    "How long to wait for the voters. The job is added even if they do not answer.",
)
@replace_option
@dry_run_option
@json_option
@with_location
def add(
    timeout: float,
    replaces: bool,
    dry_run: bool,
    as_json: bool,
    location: Location,
    **given: Any,
) -> int:
    """Schedule CMD to run on one node of the cluster. Run the same command on each node that may run the job.

    JOB is the name of the job. For root, polity installs the systemd timer polity-job@JOB. For the user of
    `polity agent`, and for root without systemd, it adds an entry to the user's crontab.

    polity prints the stored definition and the next three run times. To change a job, run `add` again with
    all of its options; to drop one, add --replace. polity reports what changes, and whether a new schedule
    causes an extra or a skipped run. A run in progress is not affected.

    Your shell applies any |, > or && to `polity job add` itself. To make them part of the job, use --shell.
    A new job with a pipeline needs bash and pipefail, or --env SHELL=/bin/sh if only its last step matters:

    \b
      polity job add dump --at @daily --env SHELL=/bin/bash \\
          --shell 'set -o pipefail; dump | gzip >dump.gz'

    A run is delayed if the previous run has not finished, the cluster has no quorum, or the --with service is
    not up. It then starts as soon as possible, unless the next run is due or --start-within has passed.

    Every user of this machine can read CMD, so pass secrets in variables, which only you, root and the job
    can read.
    """
    with open_invocation("job add", Options(timeout, as_json=as_json, location=location)) as invocation:
        try:
            definition = definition_of(click.get_current_context(), location)
            scheduler = choice.scheduler_for_new_jobs(invocation.settings)
            if not replaces:
                check_nothing_omitted(scheduler, definition, given["argv"])
            return invocation.report(_carry_out(invocation, scheduler, definition, dry_run=dry_run))
        except PolityError as error:
            if not as_json:
                redirection.say_on_terminal(f"polity: {error}")
                redirection.say_on_terminal(f"  {error.hint}")
            raise


def _carry_out(invocation: Invocation, scheduler: Scheduler, job: JobDefinition, *, dry_run: bool) -> Answer:
    """Check the job and add it. Raises PolityError."""
    admission.check_crontab_habits(job, _warn)
    others = JobChecker(invocation, scheduler, [job.role], dry_run=dry_run).check(job, _warn)
    invocation.close()
    with nullcontext() if dry_run else scheduler.changing([job.role]):
        return _add(invocation, scheduler, job, others, dry_run=dry_run)


def _add(
    invocation: Invocation,
    scheduler: Scheduler,
    job: JobDefinition,
    others: dict[str, WorkReport] | None,
    *,
    dry_run: bool,
) -> Answer:
    now = current_datetime(UTC)
    (change,) = plan_changes(scheduler, [job], now)
    old, plan, times = change
    changed = change.differences
    if (pipeline := admission.pipeline_error(job)) and (old is None or old.argv != job.argv):
        _warn(f"{pipeline}; {pipeline.hint}")  # only a job that is known to be new was refused
    if not dry_run:
        install(scheduler, [change])
    data = _job_data(job, now, plan) | {"change": times.effect, "differences": changed}
    lines = [_stored_command(job)]
    lines += describe_differences(f"{'would change' if dry_run else 'changed'} {job.role}", changed)
    lines += [*times.lines, *_next_times(job, now)]
    if plan.entry:
        lines += [
            f"this entry in your crontab {'would start' if dry_run else 'starts'} it:",
            f"  {plan.entry}",
        ]
    if others is not None:
        lines += describe_job_on_other_nodes(job, others, now)

    if dry_run:
        heading = f"would {plan.action} with this definition:"
        _warn_if_redirected(invocation, job, heading)
        return preview(data, plan.files, [heading, *lines])
    heading = f"{job.role} is {change.outcome} on this node, as:"
    _warn_if_redirected(invocation, job, heading)
    return Answer({"outcome": change.outcome, **data}, "\n".join([heading, *lines]))


def _next_times(job: JobDefinition, now: datetime) -> list[str]:
    times = job.schedule.upcoming(now, _SHOWN_TIMES)
    return [f"{job.role} runs at {job.schedule}, next:", *(f"  {job.schedule.shown(time)}" for time in times)]


def _job_data(job: JobDefinition, now: datetime, plan: JobPlan) -> dict[str, object]:
    return {
        "role": job.role,
        "schedule": job.schedule.line,
        "time_zone": job.schedule.zone,
        "next": [utc(int(time.timestamp())) for time in job.schedule.upcoming(now, _SHOWN_TIMES)],
        "argv": list(job.argv),
        "line": _stored_command(job).strip(),
        "files": plan.files.paths,
        "has_changes": plan.has_changes,
        "crontab": plan.entry,
    }


def _warn(text: str) -> None:
    redirection.say(f"warning: {text}")


def _stored_command(job: JobDefinition) -> str:
    return f"  {shell_line(['polity', *job.add_args(hides_values=True)])}"


def _warn_if_redirected(invocation: Invocation, job: JobDefinition, heading: str) -> None:
    """Warn about redirected output, and repeat the stored command where the user can see it.

    JSON output is assumed to be redirected on purpose, and a script of several words to be quoted as a whole.
    """
    if invocation.options.as_json or " " in (job.script or "") or not redirection.is_redirected():
        return
    redirection.repeat_for_user(heading)
    redirection.repeat_for_user(_stored_command(job))
    _warn(
        "your shell applied a |, > or < to `polity job add` itself, so the job contains only the command "
        "shown above. To make it part of the job, add the job again with the whole command in single quotes "
        "after --shell"
    )

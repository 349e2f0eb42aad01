"""Implements `polity job add`: validates the job, installs it, and reports when and where it runs."""

from contextlib import nullcontext
from datetime import UTC, datetime
from typing import Any

import click

from polity_cli.cli.common.adding import (
    describe_differences,
    dry_run_option,
    preview,
    refuse_unless_dry_run,
    replace_option,
)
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
from polity_cli.cli.jobs.job import EXAMPLE
from polity_cli.cli.jobs.options import JobCommand, definition_of
from polity_cli.cli.jobs.redefinition import check_nothing_omitted
from polity_cli.core.config.settings import environment_warnings
from polity_cli.core.wire.report import WorkReport
from polity_cli.errors import NoQuorum, NotFounded, PolityError, SerfError
from polity_cli.jobs import admission
from polity_cli.jobs.definitions.comparison import stored_options
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.effects import describe_job_on_other_nodes, mismatch_error, rescheduling
from polity_cli.jobs.schedulers import choice
from polity_cli.jobs.schedulers.choice import stored_job
from polity_cli.jobs.schedulers.scheduler import JobPlan, Scheduler
from polity_cli.jobs.schedulers.timers.on_calendar import on_calendar
from polity_cli.roles.run.slots.cron import current_datetime
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.redefinition import differences
from polity_cli.services.units.managed_service import ManagedService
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

    ROLE is the name of the job. For root, polity installs the systemd timer polity-job@ROLE. For the user of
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
    on_calendar(job.schedule, current_datetime(UTC))  # this also rejects syntax that cron does not support
    admission.check_command(scheduler, job, _warn)
    for warning in environment_warnings(invocation.settings, "the job"):
        _warn(warning)
    choice.check_may_add(scheduler, job.role, invocation.settings, _warn, dry_run=dry_run)
    scheduler.check_addable(job, _warn)
    managed = {service.definition().role for service in ManagedService.all()}
    admission.check_node(job, invocation.settings, managed, _warn)
    others = _ask_cluster(invocation, job, managed)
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
    old = stored_job(job.role)
    if old is None and others:  # a change goes node by node, so only a new node has to match
        refuse_unless_dry_run(mismatch_error(job, others, now), _warn, dry_run=dry_run)
    if (pipeline := admission.pipeline_error(job)) and (old is None or old.argv != job.argv):
        _warn(f"{pipeline}; {pipeline.hint}")  # only a job that is known to be new was refused
    times = rescheduling(old, job.schedule, now)
    changed = [] if old is None else differences(stored_options(old), stored_options(job))
    (plan,) = scheduler.plan([job._replace(since=times.since)])
    if not dry_run:
        scheduler.install([plan])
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
    outcome = "added" if old is None else "changed"
    if not plan.has_changes:
        outcome = "unchanged"
    heading = f"{job.role} is {outcome} on this node, as:"
    _warn_if_redirected(invocation, job, heading)
    return Answer({"outcome": outcome, **data}, "\n".join([heading, *lines]))


def _ask_cluster(
    invocation: Invocation, job: JobDefinition, managed: set[str]
) -> dict[str, WorkReport] | None:
    """Return the other nodes' reports of the job, or None if the cluster is unavailable.

    That is only a warning, because machines may be set up before their cluster works.
    """
    others = None
    try:
        others = admission.check_cluster(invocation.connect(), job, managed, _warn, invocation.deadline)
    except (NoQuorum, NotFounded, SerfError) as error:
        _warn(f"the job cannot run yet: {error}. See `polity doctor`")
    invocation.close()
    if invocation.interruption.signal:
        raise NoQuorum("nothing was changed")
    return others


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

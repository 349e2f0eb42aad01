"""Implements `polity job add`: validates the job, installs it, and reports when and where it runs."""

from datetime import UTC, datetime
from typing import NamedTuple

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.jobs import redirection
from polity_cli.cli.services.add import describe_differences, preview, refuse_unless_dry_run
from polity_cli.core.config.paths import expand_home
from polity_cli.core.config.settings import environment_warnings
from polity_cli.core.wire.report import WorkReport
from polity_cli.errors import NoQuorum, NotFounded, SerfError
from polity_cli.jobs import admission
from polity_cli.jobs.definitions.comparison import stored_options
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.effects import describe_job_on_other_nodes, mismatch_error, rescheduling
from polity_cli.jobs.schedulers import scheduler
from polity_cli.jobs.schedulers.cron import cron_entries
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.stored import stored_job
from polity_cli.jobs.schedulers.timers import install
from polity_cli.jobs.schedulers.timers.on_calendar import on_calendar
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.roles.run.slots.cron import current_datetime
from polity_cli.services.redefinition import differences
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system import crontab
from polity_cli.system.clock import utc
from polity_cli.system.programs import own_program
from polity_cli.system.shell import shell_line
from polity_cli.system.unit_files import FileChanges

_SHOWN_TIMES = 3


class _Installed(NamedTuple):
    """What installing a job has changed, or would change. `entry` is its line in the crontab, if any."""

    files: FileChanges
    has_changes: bool
    entry: str | None = None


def carry_out(invocation: Invocation, job: JobDefinition, *, dry_run: bool) -> Answer:
    """Check the job and add it. Raises PolityError."""
    on_calendar(job.schedule, current_datetime(UTC))  # this also rejects syntax that cron does not support
    admission.check_command(job, _warn)
    for warning in environment_warnings(invocation.settings, "the job"):
        _warn(warning)
    if job.in_crontab:
        scheduler.check_for_crontab(job, invocation.settings, _warn)
    else:
        scheduler.check_for_units(job, invocation.settings, dry_run=dry_run)
    managed = {service.definition().role for service in ManagedService.all()}
    admission.check_node(job, invocation.settings, managed, _warn)
    others = _ask_cluster(invocation, job, managed)
    if dry_run:
        return _add(invocation, job, others, dry_run=True)
    with crontab.editing(expand_home("~")) if job.in_crontab else install.changing(JobUnits.of(job.role)):
        return _add(invocation, job, others, dry_run=False)


def _add(
    invocation: Invocation, job: JobDefinition, others: dict[str, WorkReport] | None, *, dry_run: bool
) -> Answer:
    now = current_datetime(UTC)
    old = stored_job(job.role)
    if old is None and others:  # a change goes node by node, so only a new node has to match
        refuse_unless_dry_run(mismatch_error(job, others, now), _warn, dry_run=dry_run)
    if (pipeline := admission.pipeline_error(job)) and (old is None or old.argv != job.argv):
        _warn(f"{pipeline}; {pipeline.hint}")  # only a job that is known to be new was refused
    times = rescheduling(old, job.schedule, now)
    changed = [] if old is None else differences(stored_options(old), stored_options(job))
    install_job = _install_entry if job.in_crontab else _install_units
    installed = install_job(job._replace(since=times.since), dry_run=dry_run)
    data = _job_data(job, now, installed) | {"change": times.effect, "differences": changed}
    lines = [_stored_command(job)]
    lines += describe_differences(f"{'would change' if dry_run else 'changed'} {job.role}", changed)
    lines += [*times.lines, *_next_times(job, now)]
    if installed.entry:
        lines += [
            f"this entry in your crontab {'would start' if dry_run else 'starts'} it:",
            f"  {installed.entry}",
        ]
    if others is not None:
        lines += describe_job_on_other_nodes(job, others, now)

    if dry_run:
        action = "add the job" if job.in_crontab else f"enable and start {JobUnits.of(job.role).timer}"
        heading = f"would {action} with this definition:"
        _warn_if_redirected(invocation, job, heading)
        return preview(data, installed.files, [heading, *lines])
    outcome = "added" if old is None else "changed"
    if not installed.has_changes:
        outcome = "unchanged"
    heading = f"{job.role} is {outcome} on this node, as:"
    _warn_if_redirected(invocation, job, heading)
    return Answer({"outcome": outcome, **data}, "\n".join([heading, *lines]))


def _install_units(job: JobDefinition, *, dry_run: bool) -> _Installed:
    units = JobUnits.of(job.role)
    changes = install.plan(units, job, own_program())
    if dry_run:
        return _Installed(changes, not install.is_up_to_date(units, changes))
    return _Installed(changes, install.add(units, changes, catches_up=job.catches_up))


def _install_entry(job: JobDefinition, *, dry_run: bool) -> _Installed:
    changes = cron_entries.plan(job, own_program())
    if not dry_run:
        cron_entries.add(JobFile.of(job.role), changes)
    return _Installed(changes.files, not changes.is_empty, changes.entry)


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


def _job_data(job: JobDefinition, now: datetime, installed: _Installed) -> dict[str, object]:
    return {
        "role": job.role,
        "schedule": job.schedule.line,
        "time_zone": job.schedule.zone,
        "next": [utc(int(time.timestamp())) for time in job.schedule.upcoming(now, _SHOWN_TIMES)],
        "argv": list(job.argv),
        "line": _stored_command(job).strip(),
        "files": installed.files.paths,
        "has_changes": installed.has_changes,
        "crontab": installed.entry,
    }


def _warn(text: str) -> None:
    redirection.say(f"warning: {text}")


def _stored_command(job: JobDefinition) -> str:
    return f"  {shell_line(['polity', *job.add_args(hides_values=True)])}"


def _warn_if_redirected(invocation: Invocation, job: JobDefinition, heading: str) -> None:
    """Warn about redirected output, and repeat the stored command where the user can see it.

    JSON output is assumed to be redirected on purpose.
    """
    if invocation.options.as_json or not redirection.is_redirected():
        return
    redirection.repeat_for_user(heading)
    redirection.repeat_for_user(_stored_command(job))
    _warn(
        "your shell applied a |, > or < to `polity job add` itself, so the job contains only the command "
        "shown above. To make it part of the job, add the job again with the whole command in single quotes "
        "after --shell"
    )

"""Implements `polity job add`: validates the job, writes its units, and reports when and where it runs."""

import os
from contextlib import nullcontext
from datetime import UTC, datetime

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.jobs import redirection
from polity_cli.cli.services.add import preview, refuse_unless_dry_run
from polity_cli.core.config.environment import SYSTEM_CONFIG
from polity_cli.core.config.settings import Settings, environment_warnings
from polity_cli.core.consensus.shell import shell_line
from polity_cli.core.wire.report import WorkReport
from polity_cli.errors import NoQuorum, NotFounded, SerfError, Unfit
from polity_cli.roles.run.slots.cron import current_datetime
from polity_cli.services.jobs import admission, install
from polity_cli.services.jobs.crontab import crontab_line, replaceable_file
from polity_cli.services.jobs.definition import JobDefinition
from polity_cli.services.jobs.effects import describe_job_on_other_nodes, mismatch_error, rescheduling
from polity_cli.services.jobs.on_calendar import on_calendar
from polity_cli.services.jobs.program import account_of
from polity_cli.services.jobs.unit_files import JobUnits
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system import systemd
from polity_cli.system.clock import utc
from polity_cli.system.programs import own_program

_SHOWN_TIMES = 3


def carry_out(invocation: Invocation, job: JobDefinition, *, dry_run: bool) -> Answer:
    """Check the job and add it. Raises PolityError."""
    on_calendar(job.schedule, current_datetime(UTC))  # this also rejects syntax that cron does not support
    admission.check_command(job, _warn)
    for warning in environment_warnings(invocation.settings, "the job"):
        _warn(warning)
    if not systemd.is_running():
        return _crontab_answer(job, invocation.settings, dry_run=dry_run)
    if not dry_run:
        install.check_root()
    managed = {service.definition().role for service in ManagedService.all()}
    admission.check_node(job, invocation.settings, managed, _warn)
    others = _ask_cluster(invocation, job, managed)
    with nullcontext() if dry_run else install.changing(JobUnits.of(job.role)):
        return _add(invocation, job, others, dry_run=dry_run)


def _add(
    invocation: Invocation, job: JobDefinition, others: dict[str, WorkReport] | None, *, dry_run: bool
) -> Answer:
    now = current_datetime(UTC)
    units = JobUnits.of(job.role)
    old = units.definition()
    if old is None and others:  # a change goes node by node, so only a new node has to match
        refuse_unless_dry_run(mismatch_error(job, others, now), _warn, dry_run=dry_run)
    if (pipeline := admission.pipeline_error(job)) and (old is None or old.argv != job.argv):
        _warn(f"{pipeline}; {pipeline.hint}")  # only a job that is known to be new was refused
    times = rescheduling(old, job.schedule, now)
    changes = install.plan(units, job._replace(since=times.since), own_program())
    data = _job_data(job, now) | {"change": times.effect, "files": changes.paths}
    lines = [_stored_command(job), *times.lines, *_next_times(job, now)]
    if others is not None:
        lines += describe_job_on_other_nodes(job, others, now)

    if dry_run:
        heading = f"would enable and start {units.timer} with this definition:"
        _warn_if_redirected(invocation, job, heading)
        return preview(
            data | {"has_changes": not install.is_up_to_date(units, changes)}, changes, [heading, *lines]
        )
    outcome = "added" if old is None else "changed"
    if not install.add(units, changes, catches_up=job.catches_up):
        outcome = "unchanged"
    data["has_changes"] = outcome != "unchanged"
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


def _job_data(job: JobDefinition, now: datetime) -> dict[str, object]:
    return {
        "role": job.role,
        "schedule": job.schedule.line,
        "time_zone": job.schedule.zone,
        "next": [utc(int(time.timestamp())) for time in job.schedule.upcoming(now, _SHOWN_TIMES)],
        "argv": list(job.argv),
        "line": _stored_command(job).strip(),
        "change": None,
        "files": [],
        "has_changes": False,
        "crontab": None,
    }


def _crontab_answer(job: JobDefinition, settings: Settings, *, dry_run: bool) -> Answer:
    """Answer with a line for a crontab, on a machine without systemd."""
    # --config excludes the system's file, so it is right only if that file adds nothing.
    has_system_settings = SYSTEM_CONFIG in settings.sources.values()
    if settings.config and settings.config != SYSTEM_CONFIG and not has_system_settings:
        # The job's user would not find a file in this user's home, and with it Serf's address and token.
        job = job._replace(options={**job.options, "config": os.path.abspath(settings.config)})
    gains_root = os.geteuid() != 0 and account_of(job.user).pw_uid == 0
    if gains_root and (path := replaceable_file(job, own_program())):
        job = job._replace(user=account_of(str(os.geteuid())).pw_name)
        _warn(f"the line runs the job as {job.user} instead of root, because {job.user} can overwrite {path}")
    line = crontab_line(job, own_program())
    error = Unfit(
        f"{job.role} was not added, because systemd is not running on this machine",
        hint="save the printed line in a file in /etc/cron.d, with no dot in its name",
    )
    if job.env:
        error.hint += ". Create that file with mode 600, because it contains the --env values"
    if os.geteuid() != 0:
        error.hint += ". To run the job as yourself, remove the user name and add the line with `crontab -e`"
    data = {"outcome": "no_systemd", **_job_data(job, current_datetime(UTC)), "crontab": line}
    if dry_run:
        return Answer(data, line, note=error.hint)
    return Answer(data, line, error)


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

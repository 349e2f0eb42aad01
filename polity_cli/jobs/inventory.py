"""Lists this node's jobs for its status report. It only reads files, and raises no exceptions."""

import os
from collections.abc import Iterator
from datetime import UTC, datetime

from polity_cli.core.config.duration import seconds
from polity_cli.core.config.installed import is_for_cluster
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.wire.report import Origin, WorkReport, described, options_of, with_short_variable_hashes
from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.comparison import shared_options
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.running import program
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.stored import stored_jobs
from polity_cli.jobs.schedulers.timers.env_files import hashes_of
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.monitoring.status.schedules import times_at
from polity_cli.roles.run.slots.cron import zone_named
from polity_cli.roles.run.slots.slot_user import command_digest
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.roles.run.spec import CommandSpec
from polity_cli.serf.listener import account_name
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system.clock import boottime_s, time

_CRON_DELAY_S = 45
"""How long after a scheduled time cron may start a job. It starts all entries within seconds."""
_BOOT_S = 120
"""How long after a boot cron may not be running yet."""


def added_jobs(settings: Settings) -> list[WorkReport]:
    """Report the jobs of this machine that belong to the agent with these settings."""
    return [report_of(job) for job in stored_jobs() if belongs_to(job, settings)]


def report_of(job: JobDefinition) -> WorkReport:
    problems = [problem for problem, _ in problems_of(job)]
    start_within_s = _start_within_s(job)
    return WorkReport(
        job.role,
        Kind.JOB,
        Origin.TIMER,
        command=command_digest(CommandSpec(job.argv)),
        options=(*described(shared_options(job)), *with_short_variable_hashes(_env_hashes(job))),
        line=job.schedule.line,
        zone=job.schedule.zone,
        user=(account_name(os.geteuid()) or str(os.geteuid())) if job.in_crontab else "",
        scheduled_at=job.since,
        slots=tuple(times_at(job.schedule.line, job.schedule.zone, time(), start_within_s) or ()),
        start_within_s=start_within_s,
        with_service=job.with_service,
        failure=problems[0] if problems else "",
    )


def _env_hashes(job: JobDefinition) -> tuple[str, ...]:
    if job.lacks_values:
        return JobUnits.of(job.role).env_file(job).hashes()
    return hashes_of(job.env)


def catches_up(work: WorkReport) -> bool:
    """Return whether a reported job has --catch-up."""
    return "--catch-up" in options_of(work)


def _start_within_s(job: JobDefinition) -> float:
    try:
        return seconds(job.options.get("start_within", 0.0))
    except ValueError:  # the unit file was edited
        return 0.0


def belongs_to(job: JobDefinition, settings: Settings) -> bool:
    """Return whether a job belongs to the cluster that these settings refer to."""
    return is_for_cluster(job.location, settings)


def problems_of(job: JobDefinition) -> Iterator[tuple[str, str]]:
    """Yield each problem of the job on this node, with a hint. Only the hint may quote the command."""
    units = JobUnits.of(job.role)
    yield from _cron_problems(job) if job.in_crontab else _timer_problems(units)
    if job.lacks_values and (os.geteuid() == 0 or not os.path.exists(units.env_file(job).path)):
        yield "its --env values are lost", "run `polity job add` again, with each value"
    if not _may_be_on_shared_disk(job):
        yield from _missing_files(job, units)
    if zone_named(job.schedule.zone) is None:
        yield "its time zone is unknown", f"install a version of tzdata that includes {job.schedule.zone}"
    try:
        program.account_of(job.user)
    except BadInput:
        yield "its user does not exist", f"create the user {job.user}"


def _timer_problems(units: JobUnits) -> Iterator[tuple[str, str]]:
    enable = f"run `systemctl enable --now {units.timer}`"
    if not units.is_active():
        yield "its timer is stopped", enable
    elif not units.is_enabled():
        yield "its timer is disabled, and will not start after a boot", enable


def _cron_problems(job: JobDefinition) -> Iterator[tuple[str, str]]:
    now_s = time()
    then = datetime.fromtimestamp(now_s - _CRON_DELAY_S, UTC)
    try:
        due_s = job.schedule.latest(then).timestamp()
        has_local_times = job.schedule.always_fires_with(job.schedule._replace(zone=zone_name()), then)
    except BadInput:  # `problems_of` reports an unknown time zone
        return
    if not has_local_times:
        yield "its time zone is no longer this machine's", "run `polity job add` again, without --time-zone"
    elif due_s > max(JobFile.of(job.role).started_at(), now_s - boottime_s() + _BOOT_S):
        yield "cron did not start it at its last time", "check that cron runs, and run `polity job add` again"


def _may_be_on_shared_disk(job: JobDefinition) -> bool:
    """Return whether the job's files may be on a disk that its service mounts.

    This can be ruled out only for a managed service.
    """
    if not job.with_service:
        return False
    for managed_service in ManagedService.all():
        service = managed_service.definition()
        if composed(service.role) == job.with_service:
            return bool(service.mounts)
    return True


def _missing_files(job: JobDefinition, units: JobUnits) -> Iterator[tuple[str, str]]:
    name = job.argv[0]
    has_unknown_path = "PATH" in job.env_names and job.lacks_values
    may_have_own_path = "/" not in name and (units.has_drop_ins() or has_unknown_path)
    if not may_have_own_path and program.is_missing(name, job.variables.get("PATH", program.PATH)):
        yield "its program is missing or not executable", f"install {name}"
    if job.chdir and program.is_missing(job.chdir):
        yield "its working directory is missing", f"create {job.chdir}"

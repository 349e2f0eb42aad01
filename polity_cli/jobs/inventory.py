"""Lists this node's jobs for its status report. It raises no exceptions."""

from collections.abc import Iterator

from polity_cli.core.config.duration import seconds
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.wire.report import Origin, WorkReport, described, options_of, with_short_variable_hashes
from polity_cli.errors import BadInput
from polity_cli.jobs.definitions import environment
from polity_cli.jobs.definitions.comparison import shared_options
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.running import program
from polity_cli.jobs.schedulers.choice import SCHEDULERS, stored_jobs
from polity_cli.jobs.schedulers.scheduler import JobProblem, OrphanEntry, Scheduler
from polity_cli.monitoring.status.schedules import times_at
from polity_cli.roles.run.slots.cron import zone_named
from polity_cli.roles.run.slots.slot_user import command_digest
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.roles.run.spec import CommandSpec
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system.clock import time


def added_jobs(settings: Settings) -> list[WorkReport]:
    """Report the jobs of this machine that belong to the agent with these settings."""
    reports = [report_of(scheduler, job) for scheduler, job in stored_jobs() if job.belongs_to(settings)]
    reports += [
        _report_of_orphan(scheduler, orphan)
        for scheduler in SCHEDULERS
        for orphan in scheduler.orphans()
        if orphan.former is None or orphan.former.belongs_to(settings)
    ]
    return reports


def _report_of_orphan(scheduler: Scheduler, orphan: OrphanEntry) -> WorkReport:
    """Report an entry without a definition. The failure includes its hint, because the job is not running."""
    failure = "; ".join(orphan.problem)
    if orphan.former is not None:
        return report_of(scheduler, orphan.former)._replace(failure=failure)
    return WorkReport(
        orphan.name,
        Kind.JOB,
        Origin.TIMER,
        line=orphan.line,
        zone=zone_name(),
        user=scheduler.owner(),
        scheduled_at=int(time()),  # it may be left from a removed job, whose runs are not missed
        failure=failure,
    )


def report_of(scheduler: Scheduler, job: JobDefinition) -> WorkReport:
    problems = [problem for problem, _ in problems_of(scheduler, job)]
    start_within_s = _start_within_s(job)
    return WorkReport(
        job.role,
        Kind.JOB,
        Origin.TIMER,
        command=command_hash(job),
        options=(*described(shared_options(job)), *with_short_variable_hashes(scheduler.env_hashes(job))),
        line=job.schedule.line,
        zone=job.schedule.zone,
        user=scheduler.owner(),
        scheduled_at=job.since,
        slots=tuple(times_at(job.schedule.line, job.schedule.zone, time(), start_within_s) or ()),
        start_within_s=start_within_s,
        with_service=job.with_service,
        failure=problems[0] if problems else "",
    )


def command_hash(job: JobDefinition) -> str:
    """Return what a report has instead of the job's command."""
    return command_digest(CommandSpec(job.argv))


def catches_up(work: WorkReport) -> bool:
    """Return whether a reported job has --catch-up."""
    return "--catch-up" in options_of(work)


def _start_within_s(job: JobDefinition) -> float:
    try:
        return seconds(job.options.get("start_within", 0.0))
    except ValueError:  # the unit file was edited
        return 0.0


def problems_of(scheduler: Scheduler, job: JobDefinition) -> Iterator[JobProblem]:
    """Yield each problem of the job on this node."""
    yield from scheduler.problems(job)
    if not _may_be_on_shared_disk(job):
        yield from _missing_files(scheduler, job)
    if zone_named(job.schedule.zone) is None:
        yield "its time zone is unknown", f"install a version of tzdata that includes {job.schedule.zone}"
    try:
        program.changes_user(job.user)
    except BadInput:
        yield "its user does not exist", f"create the user {job.user}"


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


def _missing_files(scheduler: Scheduler, job: JobDefinition) -> Iterator[JobProblem]:
    name = job.argv[0]
    if "/" in name:
        path: str | None = environment.PATH
    else:
        path = job.variables.get("PATH") if "PATH" in job.env_names else scheduler.search_path(job)
    if path is not None and program.is_missing(name, path):
        yield "its program is missing or not executable", f"install {name}"
    if job.chdir and program.is_missing(job.chdir):
        yield "its working directory is missing", f"create {job.chdir}"

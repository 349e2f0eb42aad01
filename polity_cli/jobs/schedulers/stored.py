"""Finds the jobs that were added on this node, whether systemd or this user's crontab starts them."""

from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits


def stored_job(role: str) -> JobDefinition | None:
    return JobFile.of(role).definition() or JobUnits.of(role).definition()


def stored_jobs() -> list[JobDefinition]:
    """Return all jobs that can be read."""
    jobs = [*(units.definition() for units in JobUnits.all()), *(file.definition() for file in JobFile.all())]
    return [job for job in jobs if job is not None]


def output_folder(job: JobDefinition) -> str:
    return JobFile.of(job.role).output_folder if job.in_crontab else JobUnits.of(job.role).output_folder

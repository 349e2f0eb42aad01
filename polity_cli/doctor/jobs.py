"""Checks the jobs that `polity job add` has set up on this node."""

from collections.abc import Iterator

from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.jobs.inventory import problems_of
from polity_cli.jobs.schedulers.choice import SCHEDULERS


def check_jobs() -> Iterator[Finding]:
    for scheduler in SCHEDULERS:
        for job, problems in scheduler.inspect():
            if job is not None:
                problems = [*problems, *problems_of(scheduler, job)]
                if not problems:
                    yield Finding("jobs", OK, f"{job.role} runs at {job.schedule}")
            for problem, hint in problems:
                yield Finding(
                    "jobs", WARN, problem if job is None else f"the job {job.role}: {problem}", hint
                )

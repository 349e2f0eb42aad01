"""Checks the jobs that `polity job add` has set up on this node."""

from collections.abc import Iterator

from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.errors import BadInput
from polity_cli.services.jobs.definition import JobDefinition
from polity_cli.services.jobs.inventory import problems_of
from polity_cli.services.jobs.unit_files import JobUnits, path_of
from polity_cli.system import systemd
from polity_cli.system.clock import time
from polity_cli.system.unit_files import read


def check_jobs() -> Iterator[Finding]:
    for units in JobUnits.all() if systemd.is_running() else ():
        add_again_hint = (
            f"run `polity job add` again; `systemctl cat {units.service}` shows the current options"
        )
        if (job := units.definition()) is None:
            yield Finding(
                "jobs",
                WARN,
                f"{units.service} was modified after `polity job add` wrote it, or cannot be read",
                add_again_hint,
            )
            continue
        problems = [
            *problems_of(job),
            *((problem, add_again_hint) for problem in _schedule_problems(units, job)),
        ]
        if job.has_values_in_unit:
            problems.append(("every user can read its --env values", "run `polity upgrade`"))
        for problem, advice in problems:
            yield Finding("jobs", WARN, f"the job {job.role}: {problem}", advice)
        if not problems:
            yield Finding("jobs", OK, f"{job.role} runs at {job.schedule}")


def _schedule_problems(units: JobUnits, job: JobDefinition) -> Iterator[str]:
    if job.since > time():
        yield "it was added while the clock was ahead, so a missed run may go unnoticed"
        return
    try:
        if _calendar_lines(read(path_of(units.timer))) != _calendar_lines(units.timer_text(job)):
            yield (
                "its timer differs from its schedule, because the timer was edited or the time zone rules "
                "changed"
            )
    except BadInput as error:
        yield str(error)


def _calendar_lines(timer: str) -> set[str]:
    return {line for line in timer.splitlines() if line.startswith("OnCalendar=")}

"""Checks the jobs that `polity job add` has set up on this node."""

from collections.abc import Iterator, Sequence

from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.errors import BadInput, PolityError
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.inventory import problems_of
from polity_cli.jobs.schedulers.cron.cron_daemon import is_cron_running, why_broken
from polity_cli.jobs.schedulers.cron.cron_entries import entries_in
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits, path_of
from polity_cli.roles.run.slots.cron import times_of
from polity_cli.system import systemd
from polity_cli.system.clock import time
from polity_cli.system.crontab import CrontabText, read_crontab
from polity_cli.system.unit_files import read


def check_jobs() -> Iterator[Finding]:
    yield from _check_timers()
    yield from _check_cron_entries()


def _check_timers() -> Iterator[Finding]:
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
        yield from _findings(job, problems)


def _check_cron_entries() -> Iterator[Finding]:
    for file in JobFile.all():
        if job := file.definition():
            yield from _findings(job, [*_entry_problems(file, job), *problems_of(job)])
        else:
            yield Finding("jobs", WARN, f"{file.path} is damaged", "run `polity job add` again")


def _findings(job: JobDefinition, problems: Sequence[tuple[str, str]]) -> Iterator[Finding]:
    for problem, advice in problems:
        yield Finding("jobs", WARN, f"the job {job.role}: {problem}", advice)
    if not problems:
        yield Finding("jobs", OK, f"{job.role} runs at {job.schedule}")


def _entry_problems(file: JobFile, job: JobDefinition) -> Iterator[tuple[str, str]]:
    add_again = "run `polity job add` again; `polity export` shows the current options"
    if not is_cron_running():
        yield "cron is not running", "start cron"
    try:
        crontab = CrontabText(read_crontab())
        entries = entries_in(crontab, file.name)
        if not entries:
            yield "your crontab has no entry for it", add_again
        for number, entry in entries.items():
            if times_of(entry["schedule"]) != times_of(job.schedule.line):
                yield f"line {number + 1} of your crontab has another schedule", add_again
            if cause := why_broken(entry["program"].replace("\\%", "%"), crontab.variables(number)):
                yield f"the polity in line {number + 1} of your crontab does not start ({cause})", add_again
    except PolityError as error:
        yield str(error), error.hint or "check your crontab with `crontab -l`"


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

"""Implements `polity job apply`, which makes this node's jobs match a file in crontab format."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from datetime import UTC
from functools import partial
from typing import BinaryIO, NamedTuple

import click

from polity_cli.agent.install.restart_check import check_restart
from polity_cli.cli.common import terminal
from polity_cli.cli.common.adding import dry_run_option
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import (
    Command,
    Location,
    Options,
    json_option,
    seconds_option,
    with_location,
)
from polity_cli.cli.jobs.adding import JobChange, JobChecker, install, plan_changes
from polity_cli.cli.jobs.entries import job_of, role_of
from polity_cli.cli.jobs.remove import remove_and_retire
from polity_cli.errors import BadInput, NotStarted, PolityError
from polity_cli.jobs.definitions import crontab_file
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import ScheduleEffect
from polity_cli.jobs.double_runs import PlainEntries, check_not_renamed
from polity_cli.jobs.removal import check_not_running
from polity_cli.jobs.schedulers import choice
from polity_cli.jobs.schedulers.scheduler import Scheduler
from polity_cli.roles.run.slots.cron import current_datetime
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S


class _JobResult(NamedTuple):
    role: str
    outcome: str
    details: Sequence[str] = ()

    def line(self, *, dry_run: bool) -> str:
        state = self.outcome.replace("_", " ")
        return "; ".join([f"{self.role}: {'would be ' * (dry_run and self.is_change)}{state}", *self.details])

    @property
    def is_change(self) -> bool:
        return self.outcome in ("added", "changed", "removed")


class _FileReport:
    """The errors and warnings about a file. One that applies to several lines is shown once."""

    def __init__(self) -> None:
        self.errors: dict[str, list[int]] = {}
        self.warnings: dict[str, list[int]] = {}

    def refuse(self, line: int, error: PolityError) -> None:
        self.errors.setdefault(f"{error}; {error.hint}" if error.hint else str(error), []).append(line)

    def warn(self, line: int, text: str) -> None:
        self.warnings.setdefault(text, []).append(line)

    @contextmanager
    def checking(self, line: int) -> Iterator[None]:
        """Record an error in this line. A problem of the node itself ends the command instead."""
        try:
            yield
        except (BadInput, NotStarted) as error:
            self.refuse(line, error)


def _with_lines(messages: Mapping[str, list[int]]) -> Iterator[str]:
    for text, lines in sorted(messages.items(), key=lambda message: message[1]):
        more = f" and {len(lines) - 5} more" if len(lines) > 5 else ""
        yield f"{'line' if len(lines) == 1 else 'lines'} {', '.join(map(str, lines[:5]))}{more}: {text}"


@click.command(
    cls=Command,
    short_help="Make this node's jobs match a crontab file.",
    exits=(2, 3, 8, 130),
    meanings={
        3: "a job to prune is running",
        8: "you cannot add jobs here",
    },
    example="polity job apply jobs.cron",
)
@click.argument("file", type=click.File("rb"))
@click.option("--prune", "prunes", is_flag=True, help="Remove this node's jobs that FILE lacks.")
@seconds_option("--timeout", QUERY_TIMEOUT_S, "As for `polity job add`.")
@dry_run_option
@json_option
@with_location
def apply(
    file: BinaryIO, prunes: bool, timeout: float, dry_run: bool, as_json: bool, location: Location
) -> int:
    """Add or change a job for each entry in FILE, a crontab of up to 256 KiB. Use - for stdin.

    Put `# polity: NAME [OPTIONS]` above each entry, with any options of `polity job add`. A pipeline needs
    --pipefail, which runs it in bash, or --no-pipefail. If FILE has an error, nothing changes.
    """
    with open_invocation("job apply", Options(timeout, as_json=as_json, location=location)) as invocation:
        try:
            content = file.read(crontab_file.MAX_BYTES + 1)
        except OSError as error:
            raise BadInput(f"cannot read {file.name}: {error.strerror}", hint="check its path") from None
        return invocation.report(_carry_out(invocation, content, prunes=prunes, dry_run=dry_run))


def _carry_out(invocation: Invocation, content: bytes, *, prunes: bool, dry_run: bool) -> Answer:
    scheduler = choice.scheduler_for_new_jobs(invocation.settings)
    report = _FileReport()
    jobs = _jobs_in(content, scheduler, invocation.options.location, report)
    roles = {job.role for job in jobs.values()}
    stored = [
        *filter(None, map(scheduler.read, scheduler.names())),
        *(scheduler.partly_removed() if prunes else ()),
    ]
    unlisted = {
        job.role: job for job in stored if job.role not in roles and job.belongs_to(invocation.settings)
    }
    try:
        _check(invocation, scheduler, jobs, [] if prunes else [*unlisted.values()], report, dry_run=dry_run)
    except PolityError:
        if not report.errors or invocation.interruption.signal:  # a file can be checked on any machine
            raise
    finally:
        invocation.close()
    for warning in _with_lines(report.warnings):
        terminal.say(f"warning: {warning}")
    for finding in check_restart(invocation.settings):  # `crontab FILE` deletes the agent's entries
        terminal.say(f"warning: {finding.text}; {finding.advice}")
    if report.errors:
        return _refusal(list(_with_lines(report.errors)))

    pruned = list(unlisted) if prunes else []
    check_not_running(scheduler, *pruned, outcome="nothing was changed")
    with nullcontext() if dry_run else scheduler.changing([*roles, *pruned]):
        changes = plan_changes(scheduler, list(jobs.values()), current_datetime(UTC))
        results = list(map(_result_of, changes))
        if not prunes:
            results += [_JobResult(role, "not_in_file", ["--prune removes it"]) for role in unlisted]
        if dry_run:
            return _answer([*results, *(_JobResult(role, "removed") for role in pruned)], dry_run=True)
        install(scheduler, changes, unscheduled=pruned)
        try:
            for role in pruned:
                # It may have started before it was unscheduled.
                check_not_running(scheduler, role, outcome="the removal is unfinished")
                _, retirement = remove_and_retire(invocation, scheduler, role)
                invocation.close()
                results.append(_JobResult(role, "removed", [retirement] if retirement else []))
        except PolityError as error:
            return _answer(results, dry_run=False)._replace(error=error)
    return _answer(results, dry_run=False)


def _jobs_in(
    content: bytes, scheduler: Scheduler, location: Location, report: _FileReport
) -> dict[int, JobDefinition]:
    """Return the file's valid jobs by line, and report the others."""
    entries, errors = crontab_file.parse(content)
    for line, error in errors:
        report.refuse(line, error)
    jobs = {}
    first_lines: dict[str, int] = {}
    for entry in entries:
        with report.checking(entry.line):
            role = role_of(entry)
            first = first_lines.setdefault(role, entry.line)
            if first != entry.line:
                twice = BadInput(f"line {first} has the name {role} too", hint="give each entry its own name")
                report.refuse(entry.line, twice)
            job = job_of(entry, scheduler, location)
            if first == entry.line:
                jobs[entry.line] = job
    return jobs


def _check(
    invocation: Invocation,
    scheduler: Scheduler,
    jobs: Mapping[int, JobDefinition],
    remaining: Sequence[JobDefinition],
    report: _FileReport,
    *,
    dry_run: bool,
) -> None:
    """Report why this node cannot have the jobs beside the `remaining` ones. Raises PolityError."""
    checker = JobChecker(invocation, scheduler, [job.role for job in jobs.values()], dry_run=dry_run)
    plain_entries = PlainEntries()
    for line, job in jobs.items():
        warn = partial(report.warn, line)
        with report.checking(line):
            plain_entries.check(job, warn)
            if scheduler.definition(job.role) is None:
                check_not_renamed(job, remaining)
            checker.check(job, warn)


def _result_of(change: JobChange) -> _JobResult:
    details = change.differences
    if change.times.effect not in (None, ScheduleEffect.NONE):
        details.append(change.times.lines[0])
    if change.outcome == "changed" and not details:
        details.append("its entry or timer was out of date")
    return _JobResult(change.plan.job.role, change.outcome, details)


def _answer(results: Sequence[_JobResult], *, dry_run: bool) -> Answer:
    data = {
        "outcome": "dry_run" if dry_run else "applied",
        "changed": any(result.is_change for result in results),
        "jobs": [result._asdict() for result in results],
        "errors": [],
    }
    return Answer(data, "\n".join(result.line(dry_run=dry_run) for result in results))


def _refusal(errors: Sequence[str]) -> Answer:
    error = BadInput("nothing was changed, because the file cannot be applied")
    for text in errors:
        error.add_note(text)
    return Answer({"outcome": "refused", "changed": False, "jobs": [], "errors": errors}, error=error)

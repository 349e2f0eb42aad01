"""Finds and edits the entries with which this user's crontab starts jobs.

The entry has only the schedule and the job's name. Cron limits the length of a command, gives % a meaning of
its own, and logs each command where other users may read it.
"""

import re
from collections.abc import Sequence
from contextlib import suppress

from polity_cli.errors import Unfit
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.schedulers.cron.cron_daemon import default_environment
from polity_cli.jobs.schedulers.cron.entry_schedule import entry_schedule
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.names import name_of
from polity_cli.system.crontab import (
    CrontabText,
    command_line,
    entry_pattern,
    read_crontab,
)

_STARTS_JOB = re.compile(r"\s*[^#\s].*\sjob\s+from-cron\s+([\w.-]+)")
_ENTRY = entry_pattern(r"job \s+ from-cron \s+ [\w.-]+")


def lines_by_name(crontab: CrontabText) -> dict[str, list[int]]:
    """Return the numbers of the lines that start each job."""
    lines: dict[str, list[int]] = {}
    for number, line in enumerate(crontab.lines):
        if "from-cron" in line and (match := _STARTS_JOB.match(line.partition(" #")[0])):
            lines.setdefault(match[1], []).append(number)
    return lines


def entries_in(crontab: CrontabText, name: str) -> dict[int, re.Match[str]]:
    """Return a job's entries by line. Raises Unfit if one cannot be edited safely."""
    entries = {}
    for number in lines_by_name(crontab).get(name, ()):
        match = _ENTRY.fullmatch(crontab.lines[number])
        if match is None:
            raise Unfit(
                f"line {number + 1} of your crontab does more than start the job {name}",
                hint="run `crontab -e` to simplify or delete that line, and repeat this command",
            )
        entries[number] = match
    return entries


def schedule_in(line: str) -> str:
    """Return the schedule with which a line of a crontab begins."""
    words = line.split()
    return words[0] if words[0].startswith("@") else " ".join(words[:5])


def variables_of(crontab: CrontabText, name: str) -> dict[str, str]:
    """Return the variables that the crontab sets for a job's entry, or for a new one."""
    return crontab.variables(min(lines_by_name(crontab).get(name, ()), default=None))


def entry_for(crontab: CrontabText, job: JobDefinition, polity: Sequence[str]) -> str:
    """Return the job's entry, with what the user has added to its current one. Raises PolityError.

    `polity` is the command that starts polity.
    """
    name = name_of(job.role)
    schedule = entry_schedule(job.schedule.line)
    command = command_line([*polity, "job", "from-cron", name])
    if old := next(iter(entries_in(crontab, name).values()), None):
        return f"{schedule} {old['delay']}{old['assignments']}{command}{old['after']}"
    return f"{schedule} {command}"


def with_entry(crontab: CrontabText, name: str, entry: str | None) -> CrontabText:
    """Return the crontab with this entry for a job, or with none. Raises Unfit.

    An existing entry keeps its place, because the variables above it apply to it.
    """
    edits: dict[int, list[str]] = {number: [] for number in entries_in(crontab, name)}
    if entry is None:
        return CrontabText(crontab.edited(edits)) if edits else crontab
    if not edits:
        return CrontabText(crontab.appended([entry]))
    return CrontabText(crontab.edited(edits | {min(edits): [entry]}))


def environment_of(file: JobFile) -> dict[str, str]:
    """Return the variables with which cron starts the job."""
    variables = {}
    with suppress(Unfit):
        variables = variables_of(CrontabText(read_crontab()), file.name)
    return default_environment() | variables

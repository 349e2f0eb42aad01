"""Installs and removes a job that this user's crontab starts. Callers hold `crontab.editing`.

The entry has only the schedule and the job's name. Cron limits the length of a command, gives % a meaning of
its own, and logs each command where other users may read it.
"""

import re
import shutil
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.schedulers.cron.cron_daemon import default_environment
from polity_cli.jobs.schedulers.cron.job_file import JobFile, text_of
from polity_cli.roles.run.slots.cron import schedule_of
from polity_cli.system import files
from polity_cli.system.crontab import (
    CrontabText,
    CronUnavailable,
    command_line,
    entry_pattern,
    read_crontab,
    write_crontab,
)
from polity_cli.system.unit_files import FileChanges, apply, read

_ENTRY = entry_pattern(r"job \s+ from-cron \s+ [\w.-]+")


class CronChanges(NamedTuple):
    """What installs a job: its `entry`, the changes to its file, and the old and the new crontab."""

    entry: str
    files: FileChanges
    old: str
    new: str

    @property
    def is_empty(self) -> bool:
        return not self.files.paths and self.old == self.new


def entries_in(crontab: CrontabText, name: str) -> dict[int, re.Match[str]]:
    """Return a job's entries by line. Raises Unfit if one cannot be edited safely."""
    starts_job = re.compile(rf"\s*[^#\s].*\sjob\s+from-cron\s+{re.escape(name)}(?![\w.-])")
    entries = {}
    for number, line in enumerate(crontab.lines):
        if starts_job.match(line.partition(" #")[0]):
            match = _ENTRY.fullmatch(line)
            if match is None:
                raise Unfit(
                    f"line {number + 1} of your crontab does more than start the job {name}",
                    hint="run `crontab -e` to simplify or delete that line, and repeat this command",
                )
            entries[number] = match
    return entries


def plan(job: JobDefinition, polity: Sequence[str]) -> CronChanges:
    """Return the changes that install the job. `polity` is the command that starts polity.

    An existing entry keeps its place, because the variables above it apply to it. Raises PolityError.
    """
    file = JobFile.of(job.role)
    crontab = CrontabText(read_crontab())
    schedule = schedule_of(job.schedule.line)
    command = command_line([*polity, "job", "from-cron", file.name])
    if entries := entries_in(crontab, file.name):
        number, old = next(iter(entries.items()))
        entry = f"{schedule} {old['delay']}{old['assignments']}{command}{old['after']}"
        new = crontab.edited({each: [entry] if each == number else [] for each in entries})
    else:
        entry = f"{schedule} {command}"
        new = crontab.appended([entry])
    written = {} if read(file.path) == text_of(job) else {file.path: text_of(job)}
    return CronChanges(entry, FileChanges(written, [], [file.path]), crontab.text, new)


def add(file: JobFile, changes: CronChanges) -> None:
    """Write the file, and then the entry. A run in progress is not interrupted. Raises Unfit."""
    before = read(file.path)
    try:
        files.make_private_folder(file.folder)
    except OSError as error:
        raise Unfit(
            f"cannot create {file.folder}: {error.strerror}",
            hint="check that your home directory is writable and has free space (`df -h`)",
        ) from None
    apply(changes.files)
    try:
        if changes.new != changes.old:
            write_crontab(changes.old, changes.new)
    except Unfit as error:
        # Otherwise the node would report a schedule that cron does not have.
        apply(changes.files._replace(written={file.path: before}) if before else FileChanges({}, [file.path]))
        raise Unfit(f"nothing was changed, because {error}", hint="run the same command again") from None
    file.note_start()  # an earlier time that cron has missed is no longer a problem of this node


def remove(file: JobFile) -> None:
    """Delete the entry, and then the definition and the saved output. Raises Unfit."""
    with suppress(CronUnavailable):
        crontab = CrontabText(read_crontab())
        if entries := entries_in(crontab, file.name):
            write_crontab(crontab.text, crontab.edited({number: [] for number in entries}))
    apply(FileChanges({}, [file.path] if file.exists() else []))
    shutil.rmtree(file.folder, ignore_errors=True)


def environment_of(file: JobFile) -> dict[str, str]:
    """Return the variables with which cron starts the job."""
    variables = {}
    with suppress(Unfit):
        crontab = CrontabText(read_crontab())
        variables = crontab.variables(min(entries_in(crontab, file.name), default=None))
    return default_environment() | variables

"""Finds what else on this node runs a job's command: a plain cron entry, or a job with another name."""

import os
import re
from collections.abc import Iterable, Iterator
from glob import glob

from polity_cli.errors import BadInput, Unfit
from polity_cli.jobs.definitions.crontab_file import commands_in
from polity_cli.jobs.definitions.definition import PIPEFAIL, JobDefinition
from polity_cli.jobs.running.program import account_running
from polity_cli.jobs.schedulers.scheduler import Warn
from polity_cli.roles.run.slots.cron import times_of
from polity_cli.system.crontab import CronUnavailable, read_crontab
from polity_cli.system.programs import which
from polity_cli.system.shell import shell_line
from polity_cli.system.unit_files import read

_ENDING = re.compile(r"(?:\s*(?:\s\d|&)?>[>&]?\s*[^\s>]++)*+(?:\s+#.*)?")
"""The redirections of output and the comment at the end of a command."""

type _PlainEntry = tuple[str, str, list[str]]
"""The crontab that has the entry, its line, and the words of its command."""


class PlainEntries:
    """The entries that cron itself runs for the users of some jobs. Each crontab is read once."""

    def __init__(self) -> None:
        self._by_user: dict[str, list[_PlainEntry]] = {}

    def check(self, job: JobDefinition, warn: Warn) -> None:
        """Raise BadInput if cron runs the job's command too, at any time."""
        words = _words_of_job(job)
        for user in dict.fromkeys(account_running(user).pw_name for user in (None, job.user)):
            if user not in self._by_user:
                self._by_user[user] = list(_entries_of(user, warn))
            for place, line, theirs in self._by_user[user]:
                if theirs == words:
                    raise BadInput(
                        f"{job.role} would run twice, because {place} still has `{line}`",
                        hint="delete that line there",
                    )
                if theirs[-len(words) :] == words:  # as behind `cronic` or `flock`, which is not certain
                    warn(f"{job.role} may run twice, because {place} has `{line}`")


def check_not_renamed(job: JobDefinition, remaining: Iterable[JobDefinition]) -> None:
    """Raise BadInput if a new job has the times and the command of one of the `remaining` jobs."""
    for old in remaining:
        if _words_of_job(old) == _words_of_job(job) and times_of(old.schedule.line) == times_of(
            job.schedule.line
        ):
            raise BadInput(
                f"{job.role} would run twice, because the job {old.role} has the same schedule and command",
                hint=f"name it {old.role}, or use --prune to remove that job",
            )


def _entries_of(user: str, warn: Warn) -> Iterator[_PlainEntry]:
    is_own = user == account_running(None).pw_name
    place = "your crontab" if is_own else f"the crontab of {user}"
    try:
        for line, command in commands_in(read_crontab(None if is_own else user)):
            yield place, line, _words_of(command)
    except Unfit as error:
        if which("crontab") or not isinstance(error, CronUnavailable):
            warn(f"cannot check whether {place} runs these commands too, because {error}")
    # Debian's cron ignores other names, such as app.disabled.
    tables = [path for path in glob("/etc/cron.d/*") if re.fullmatch(r"[\w-]+", os.path.basename(path))]
    for path in ("/etc/crontab", *tables):
        for line, command in commands_in(read(path)):
            if (words := _words_of(command))[:1] == [user]:
                yield path, line, words[1:]


def _words_of_job(job: JobDefinition) -> list[str]:
    return _words_of(shell_line(job.argv) if job.script is None else job.script)


def _words_of(command: str) -> list[str]:
    """Split a command, without the parts that people change while they move it."""
    command = command.removeprefix(PIPEFAIL).strip()
    end = next((match.start() for match in _ENDING.finditer(command) if match.end() == len(command)), None)
    return [os.path.expanduser(word) if word.startswith("~/") else word for word in command[:end].split()]

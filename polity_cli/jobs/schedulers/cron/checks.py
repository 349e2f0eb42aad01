"""Finds the reasons why a crontab would not start a job as it is defined."""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from glob import glob
lazy from difflib import get_close_matches

from polity_cli.core.config.agent_records import own_home
from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.schedulers.cron.cron_entries import schedule_in
from polity_cli.jobs.schedulers.cron.entry_schedule import entry_schedule
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.names import DEFINITION_FILE, crontab_folder, crontab_root
from polity_cli.jobs.schedulers.scheduler import JobProblem
from polity_cli.roles.run.slots.cron import current_datetime, is_cronie, times_of
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.system.clock import boottime_s, time
from polity_cli.system.crontab import CrontabText
from polity_cli.system.shell import shell_line, shell_word

ADD_AGAIN = "run `polity job add` again; `polity export` shows the current options"
_CRON_DELAY_S = 45
"""How long after a scheduled time cron may start a job. It starts all entries within seconds."""
_BOOT_S = 120
"""How long after a boot cron may not be running yet."""


def check_options(job: JobDefinition) -> None:
    """Raise BadInput if the job has an option that needs a systemd timer."""
    if job.user is not None and os.geteuid():
        raise BadInput("a job in your crontab always runs as your own user", hint="omit --user")
    if job.with_service:
        raise BadInput(
            "a job in a crontab cannot follow a service",
            hint="omit --with. In the job's [roles.NAME] table, set only_if to a command that tests the "
            "service",
        )
    if job.catches_up:
        raise BadInput("a job in a crontab cannot catch up on a missed run", hint="omit --catch-up")
    if not job.schedule.has_local_zone(current_datetime(UTC)):
        raise BadInput(
            f"a job in a crontab runs in this machine's time zone, and not in {job.schedule.zone}",
            hint="omit --time-zone, or change the machine's time zone",
        )


def check_new_entry(job: JobDefinition, variables: Mapping[str, str]) -> None:
    """Raise BadInput unless a new entry can work below these variables of the crontab."""
    if home := _other_home(variables):
        raise BadInput(
            f"{job.role} was not added, because your crontab sets HOME to {home}, where polity would not "
            "find the job",
            hint=f"run `crontab -e` to add the line HOME={own_home()} at the end. To start the job in the "
            f"other directory, add it with {shell_line(['--chdir', home])}",
        )
    if zone := other_zone(job, variables):
        raise BadInput(
            f"{job.role} was not added, because your crontab sets CRON_TZ to {zone}, which is not this "
            "machine's time zone",
            hint=f"run `crontab -e` to add the line CRON_TZ={zone_name()} at the end, and write --at in that "
            "zone",
        )


def _other_home(variables: Mapping[str, str]) -> str:
    home = variables.get("HOME", "")
    return home if home and os.path.realpath(home) != os.path.realpath(own_home()) else ""


def other_zone(job: JobDefinition, variables: Mapping[str, str]) -> str:
    """Return the CRON_TZ among these variables if it is not this machine's time zone, or else ""."""
    zone = variables.get("CRON_TZ", "").removeprefix(":")
    return zone if zone and not job.schedule._replace(zone=zone).has_local_zone(current_datetime(UTC)) else ""


def entry_problems(crontab: CrontabText, lines: Sequence[int], job: JobDefinition) -> Iterator[JobProblem]:
    """Yield what is wrong with the job's entries, which are in these `lines`."""
    if not lines:
        yield "the crontab has no entry for it", ADD_AGAIN
    for number in lines:
        variables = crontab.variables(number)
        move_up = "run `crontab -e` to move the entry above that line"
        if not _has_times_of(schedule_in(crontab.lines[number]), job.schedule.line):
            yield f"its entry in line {number + 1} of the crontab has another schedule", ADD_AGAIN
        if is_cronie() and other_zone(job, variables):
            yield "its entry in the crontab is below a CRON_TZ line with another time zone", move_up
        with suppress(OSError):  # `own_home` ignores another user's directory
            if (home := _other_home(variables)) and os.stat(home).st_uid == os.getuid():
                yield "its entry in the crontab is below a HOME line with another directory", move_up


def _has_times_of(in_entry: str, line: str) -> bool:
    try:
        return times_of(in_entry) in (times_of(line), times_of(entry_schedule(line)))
    except BadInput:
        return False


def start_problems(job: JobDefinition) -> Iterator[JobProblem]:
    """Yield a problem if cron does not start the job on time, although its entry may look correct."""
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


def former_file(file: JobFile) -> JobFile | None:
    """Return the job's file under another host name. Of several names, that most like today's counts."""
    own = os.path.basename(crontab_folder())
    paths = glob(f"*/{file.name}/{DEFINITION_FILE}", root_dir=crontab_root())
    hosts = sorted({path.partition("/")[0] for path in paths} - {own})
    return next((file._replace(host=host) for host in get_close_matches(own, hosts, 1, cutoff=0)), None)


def why_undefined(file: JobFile) -> JobProblem:
    """Return why an entry finds no definition."""
    if file.exists():
        return f"{file.path} is damaged", "run `polity job add` again"
    remove = f"run `polity job remove {shell_word(file.name)}`"
    former = former_file(file)
    if former is None:
        return "its entry in the crontab has no definition", f"{remove}, or `polity job add` again"
    old, new = former.folder, file.folder
    if not os.path.exists(crontab_folder()):  # one command then repairs all jobs
        old, new = os.path.dirname(old), os.path.dirname(new)
    move = shell_line(["mv", "-T", old, new])
    return (
        "its entry in the crontab has no definition under this host name",
        f"if this machine was called {former.host}, run `{move}`; otherwise {remove}",
    )

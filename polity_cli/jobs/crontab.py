"""Builds the /etc/cron.d entry that replaces a job's units on a machine without systemd."""

import shlex
from collections.abc import Sequence

from polity_cli.errors import BadInput
from polity_cli.jobs.definition import JobDefinition, option_words
from polity_cli.jobs.program import PATH, account_of, with_environment
from polity_cli.run.slots.cron import schedule_of, zone_name


def crontab_line(job: JobDefinition, polity: Sequence[str]) -> str:
    """Return the line for a job. `polity` starts this program. Raises BadInput."""
    if job.schedule.zone != zone_name():
        raise BadInput(
            "this machine has no systemd, and cron supports only the machine's own time zone",
            hint="omit --time-zone",
        )
    if job.with_service:
        raise BadInput(
            "this machine has no systemd, and a crontab entry cannot follow a service",
            hint="omit --with, and set only_if in the job's [roles.NAME] table to a command that tests the "
            "service",
        )
    argv = with_environment(job.argv, job.variables, job.chdir) if job.env or job.chdir else job.argv
    fields = schedule_of(job.schedule.line)
    options = ["--slot", fields, "--wait", "--conflict-exit-code=0", *option_words(job.options)]
    command = shlex.join([*polity, "run", *options, "--", job.role, *argv])
    if not command.isprintable():
        raise BadInput(
            "this machine has no systemd, and a crontab entry cannot contain a line break or a control "
            "character",
            hint="put the command into a script",
        )
    # cron ends a command at %, and drops a backslash before % or \. So each backslash gets '' after it.
    command = command.replace("\\", "\\''").replace("%", "\\%")
    return f"{fields}  {account_of(job.user).pw_name}  PATH={PATH} {command}"

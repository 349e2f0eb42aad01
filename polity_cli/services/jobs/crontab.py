"""Builds the /etc/cron.d entry that replaces a job's units on a machine without systemd."""

import os
import re
import shlex
import shutil
import stat
import sys
from collections.abc import Sequence
from pathlib import Path

from polity_cli.errors import BadInput
from polity_cli.roles.run.slots.cron import schedule_of
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.services.jobs.definition import JobDefinition, option_args
from polity_cli.services.jobs.program import PATH, account_of, carriers_of, with_environment


def crontab_line(job: JobDefinition, polity: Sequence[str]) -> str:
    """Return the crontab entry for a job, after a line for each --env variable.

    `polity` is the command that starts polity. Raises BadInput.
    """
    if job.schedule.zone != zone_name():
        raise BadInput(
            "this machine has no systemd, and cron supports only the machine's own time zone",
            hint="omit --time-zone",
        )
    if job.with_service:
        raise BadInput(
            "this machine has no systemd, and a crontab entry cannot follow a service",
            hint="omit --with. In the job's [roles.NAME] table, set only_if to a command that tests the "
            "service",
        )
    if job.catches_up:
        raise BadInput(
            "this machine has no systemd, and cron cannot catch up on a missed run", hint="omit --catch-up"
        )
    argv = with_environment(job, {}) if job.env or job.chdir else job.argv
    fields = schedule_of(job.schedule.line)
    options = ["--slot", fields, "--wait", "--conflict-exit-code=0", *option_args(job.options)]
    command = shlex.join([*polity, "run", *options, "--", job.role, *argv])
    # Unlike the command, these lines appear neither in `ps` nor in cron's log.
    settings = [f"{carrier}={assignment}" for carrier, assignment in carriers_of(job).items()]
    if any(setting.endswith(" ") for setting in settings):
        raise BadInput(
            "this machine has no systemd, and cron drops the spaces at the end of a variable",
            hint="set the variable in a script",
        )
    if not all(line.isprintable() for line in (*settings, command)):
        raise BadInput(
            "this machine has no systemd, and a crontab entry cannot contain a line break or a control "
            "character",
            hint="put the command into a script",
        )
    # cron ends a command at %, and drops a backslash before % or \. So each backslash gets '' after it.
    command = command.replace("\\", "\\''").replace("%", "\\%")
    return "\n".join([*settings, f"{fields}  {account_of(job.user).pw_name}  PATH={PATH} {command}"])


def replaceable_file(job: JobDefinition, polity: Sequence[str]) -> str:
    """Return a file that the job's line may run and that this user can overwrite or replace, or "".

    Any argument may be a script, and polity's configuration can contain commands.
    """
    paths = [polity[0], sys.executable, __file__, str(job.options.get("config", ""))]
    shell_words = re.split(r"""[\s;&|()'"]+""", " ".join(job.argv))
    for arg in (*job.argv, *shell_words):
        program = None if "/" in arg else shutil.which(arg, path=job.variables.get("PATH", PATH))
        paths.append(program or os.path.join(job.chdir or "/", arg))
    return next((path for path in paths if os.path.isfile(path) and _is_replaceable(Path(path))), "")


def _is_replaceable(path: Path) -> bool:
    for part in (path, *path.parents, *path.resolve().parents):
        info = part.stat()
        is_sticky = part.is_dir() and info.st_mode & stat.S_ISVTX  # as in /tmp, only an owner may rename
        if info.st_uid == os.geteuid() or (os.access(part, os.W_OK) and not is_sticky):
            return True
    return False

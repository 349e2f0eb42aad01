"""Turns an entry of the file of `polity job apply` into the job that `polity job add --shell` would store."""

import os
import pwd
import shutil
from collections.abc import Mapping
from contextlib import suppress

import click

from polity_cli.cli.common.options import Location
from polity_cli.cli.jobs.options import JobCommand, definition_of
from polity_cli.core.consensus.names import composed
from polity_cli.errors import BadInput
from polity_cli.jobs import admission
from polity_cli.jobs.definitions import environment
from polity_cli.jobs.definitions.crontab_file import CrontabEntry
from polity_cli.jobs.definitions.definition import PIPEFAIL, JobDefinition, variables_in
from polity_cli.jobs.running.program import account_running
from polity_cli.jobs.schedulers.cron.checks import other_zone
from polity_cli.jobs.schedulers.scheduler import Scheduler

_COMMENT = JobCommand(
    "polity:", add_help_option=False, params=[click.Option(["--pipefail/--no-pipefail"], default=None)]
)
_SHELLS_WITH_PIPEFAIL = "bash", "ksh", "zsh"


def role_of(entry: CrontabEntry) -> str:
    """Return the name in an entry's comment, even if the rest of the entry is invalid. Raises BadInput."""
    return composed(_parse_comment(entry).params["role"])


def job_of(entry: CrontabEntry, scheduler: Scheduler, location: Location) -> JobDefinition:
    """Return an entry's job. The options in its comment override the variables above it. Raises BadInput."""
    context = _parse_comment(entry)
    given = context.params
    # Cron lets no crontab change LOGNAME.
    env = [f"{name}={value}" for name, value in entry.variables.items() if name != "LOGNAME"]
    if given["env_file"] is not None:
        env += environment.assignments_in(os.path.expanduser(given["env_file"]))
    env += given["env"]
    variables = variables_in(env)
    script, shell = _script_and_shell(entry.command, given["pipefail"], variables.get("SHELL") or "/bin/sh")
    if given["pipefail"] is not None:
        env.append(f"SHELL={shell}")
    given.update(shell=script, env=env, env_file=None, chdir=given["chdir"] or variables.get("HOME"))

    if given["mail_to"] is None:
        mail_to = variables.get("MAILTO", account_running(given["user"]).pw_name)
        given["mail_to"] = None if mail_to and given["private_output"] else mail_to
    job = definition_of(context, location)
    if zone := other_zone(job, variables):
        raise BadInput(
            f"CRON_TZ is {zone}, which is not this machine's time zone, and only some crons obey it",
            hint="delete CRON_TZ. Write the times in this machine's zone, or as root use --time-zone",
        )
    _check_no_user_field(entry.command, variables, scheduler.search_path(job))
    return job


def _parse_comment(entry: CrontabEntry) -> click.Context:
    try:
        context = _COMMENT.make_context(None, [f"--at={entry.schedule}", *entry.label])
    except click.ClickException as error:
        raise BadInput(
            f"its comment is not valid: {error.format_message().removesuffix('.')}",
            hint="see the options in `polity job add --help`",
        ) from None
    given = context.params
    if given["argv"] or given["shell"] is not None or given["at"] != entry.schedule:
        raise BadInput(
            "its comment has more than a name and options, or has --at or --shell",
            hint="use one word as the name, and put any remarks in another comment",
        )
    return context


def _script_and_shell(command: str, pipefail: bool | None, shell: str) -> tuple[str, str]:
    if pipefail is None and admission.hides_failures(command):
        raise BadInput(
            "this is a pipeline, so a run would count as done even if its first command fails",
            hint="add --pipefail to its comment, which runs it in bash, or --no-pipefail if only the last "
            "command matters",
        )
    if not pipefail:
        return command, shell
    if os.path.basename(shell) in ("sh", "dash"):
        shell = "/bin/bash"
    elif os.path.basename(shell) not in _SHELLS_WITH_PIPEFAIL:
        raise BadInput(f"{shell} may not have pipefail", hint="set SHELL=/bin/bash, or use --no-pipefail")
    return PIPEFAIL + command, shell


def _check_no_user_field(command: str, variables: Mapping[str, str], search_path: str | None) -> None:
    word = command.split()[0]
    with suppress(KeyError):
        pwd.getpwnam(word)
        if not shutil.which(word, path=variables.get("PATH", search_path or environment.PATH)):
            raise BadInput(
                f"{word} is a user, and not a program in the job's PATH",
                hint=f"if the line is from /etc/cron.d, replace that word with --user {word} in its comment",
            )

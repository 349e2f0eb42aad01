"""Parses the options that define a job. Most are shared with `polity run`, and validated in the same way."""

import os
import re
from collections.abc import Sequence
from copy import copy
from typing import Any

import click

from polity_cli.cli.common.adding import location_to_store
from polity_cli.cli.common.options import Location
from polity_cli.cli.runs.run import RunCommand, check_lease_alone, check_retry_delay, given_options, run
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import check_role
from polity_cli.core.operations.drains import check_unreserved
from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.addresses import addresses_in
from polity_cli.jobs.definitions.definition import RUN_OPTIONS, JobDefinition, shell_command
from polity_cli.jobs.definitions.environment import assignments_in, check_assignment, with_stored_values
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.running.run_spec import run_of
from polity_cli.jobs.schedulers.choice import stored_job
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.system.shell import shell_line


class JobCommand(RunCommand):
    """A command that takes the definition of a job before its own options."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params[:0] = [
            click.Argument(["role"], metavar="JOB"),
            click.Argument(["argv"], metavar="[CMD...]", nargs=-1, type=click.UNPROCESSED),
            click.Option(
                ["--at"],
                metavar="'CRON LINE'",
                required=True,
                help="The schedule, in cron format, for example '0 3 * * *' or @daily.",
            ),
            click.Option(
                ["--time-zone"],
                metavar="ZONE",
                help="The time zone for --at, such as Europe/Berlin [default: this machine's current time "
                "zone].",
            ),
            click.Option(
                ["--catch-up"],
                is_flag=True,
                help="If all of the job's nodes were off at its latest scheduled time, run it once after the "
                "boot, unless --start-within has passed.",
            ),
            click.Option(
                ["--shell"],
                metavar="'COMMAND'",
                help="Run COMMAND with /bin/sh instead of CMD. As in a crontab, it may use pipes, "
                "redirections and &&.",
            ),
            click.Option(
                ["--user"],
                metavar="USER",
                help="Run CMD as this user. Only root can use this option [default: the user who adds "
                "the job].",
            ),
            click.Option(
                ["--env"],
                metavar="NAME=VALUE",
                multiple=True,
                help="Set an environment variable. NAME alone keeps the job's current value. May be "
                "repeated.",
            ),
            click.Option(
                ["--chdir"],
                metavar="FOLDER",
                help="Start CMD in this directory [default: the user's home directory].",
            ),
            click.Option(
                ["--with", "with_service"],
                metavar="SERVICE",
                help="Run CMD only on the node where SERVICE is up, and stop CMD if the service moves.",
            ),
            click.Option(
                ["--cron-environment/--no-cron-environment"],
                default=None,
                help="Apply /etc/environment and limits.conf to CMD, as cron does [default: on for a new "
                "job; an existing job keeps its setting].",
            ),
            click.Option(
                ["--cron-umask/--no-cron-umask"],
                default=None,
                help="Run CMD with the umask that cron would use [default: follows --cron-environment; an "
                "existing job keeps its setting].",
            ),
            click.Option(
                ["--private-output"],
                is_flag=True,
                help="Make `polity job logs` show the output only to you, on the node that ran CMD.",
            ),
            click.Option(
                ["--shared-output"],
                is_flag=True,
                help="Let `polity job logs` show the output on all nodes even if Serf has no RPC token. "
                "Every local user of every node can then read it.",
            ),
            click.Option(
                ["--mail-to"],
                metavar="ADDRESS",
                help="Mail any output to these comma-separated addresses. '' mails nobody.",
            ),
            *map(_option_of_run, RUN_OPTIONS),
            click.Option(
                ["--env-file"],
                metavar="FILE",
                help="Like --env for each line NAME=VALUE in FILE, which is read once, now. Use it for "
                "passwords.",
            ),
        ]


def _option_of_run(name: str) -> click.Option:
    """Copy an option of `polity run`, removing a prefix such as "With a slot: " from its help."""
    option = copy(next(each for each in run.params if isinstance(each, click.Option) and each.name == name))
    option.help = re.sub(r"^(?:With|For) [^:.]+: (.)", lambda match: match[1].upper(), option.help or "")
    return option


def _env_of(role: str, env: Sequence[str], env_file: str | None) -> tuple[str, ...]:
    """Return the variables that --env-file and --env give to a job, as NAME=VALUE. Raises BadInput."""
    for variable in env:
        check_assignment(variable)
    from_file = [] if env_file is None else assignments_in(env_file)
    old = stored_job(role)
    return with_stored_values([*from_file, *env], {} if old is None else old.variables)


def definition_of(context: click.Context, location: Location) -> JobDefinition:
    """Build a job's definition from the parameters that a `JobCommand` has parsed. Raises BadInput."""
    given = context.params
    env = _env_of(given["role"], given["env"], given["env_file"])
    role = composed(check_unreserved(given["role"]))
    folder = _folder_of(given["chdir"])
    for assignment in env:
        check_assignment(assignment)
    job = JobDefinition(
        role,
        _argv_of(given["argv"], given["shell"], env, folder),
        _schedule_of(given["at"], given["time_zone"]),
        _run_options_in(context) | location_to_store(location),
        given["user"],
        given["private_output"],
        env=env,
        chdir=folder,
        with_service=_service_of(given["with_service"], role),
        catches_up=given["catch_up"],
        shares_output=given["shared_output"],
        mail_to=None if given["mail_to"] is None else ",".join(addresses_in(given["mail_to"])),
    )
    if job.is_private and job.shares_output:
        raise BadInput(
            "--private-output and --shared-output cannot be used together", hint="omit one of them"
        )
    run_of(job).bounds.check()
    return _with_cron_settings(job, given["cron_environment"], given["cron_umask"])


def _with_cron_settings(job: JobDefinition, environment: bool | None, umask: bool | None) -> JobDefinition:
    """Apply --cron-environment and --cron-umask, which are None if they were not given.

    A new job gets both. An existing job keeps its settings, but its umask follows a change of the other.
    """
    old = stored_job(job.role)
    if environment is None:
        environment = old is None or old.has_cron_environment
    if umask is None:
        umask = environment if old is None or old.has_cron_environment != environment else old.has_cron_umask
    return job._replace(has_cron_environment=environment, has_cron_umask=umask)


def _schedule_of(line: str, zone: str | None) -> Schedule:
    zone = zone or zone_name()
    return Schedule(" ".join(line.split()), "UTC" if zone == "Etc/UTC" else zone)


def _run_options_in(context: click.Context) -> dict[str, str]:
    """Return the `polity run` options that the user gave explicitly. Raises BadInput.

    The others are not stored, so they follow the defaults of later versions.
    """
    names = given_options(context)
    values = {name: context.params[name] for name in RUN_OPTIONS if name in names}
    if "lease" in names:
        check_lease_alone(names)
    check_retry_delay(names, context.params["retries"])
    return {
        name: f"{value:.10g}" if isinstance(value, float) else str(value) for name, value in values.items()
    }


def _argv_of(argv: Sequence[str], script: str | None, env: Sequence[str], folder: str) -> tuple[str, ...]:
    """Return the job's command.

    A relative path is resolved against `folder`, or else the current directory.
    """
    if script is not None and argv:
        raise BadInput(
            f"--shell and the command {shell_line(argv)} cannot be used together",
            hint="put the whole command in single quotes after --shell",
        )
    if script is not None and script.strip():
        argv = shell_command(script, env)
    if not argv:
        raise BadInput(
            "the job has no command", hint="put the command after --, or in single quotes after --shell"
        )
    program, *arguments = argv
    is_assignment = re.match(r"\w+=", program)  # as in a crontab; `check_command` gives a hint for this
    if "/" in program and not is_assignment:
        program = os.path.abspath(os.path.join(folder, program))
    return program, *arguments


def _folder_of(chdir: str | None) -> str:
    if chdir is None:
        return ""
    if not chdir or chdir.startswith("~"):
        raise BadInput(f"--chdir {chdir!r} is not a directory", hint="use the full path, such as /srv/app")
    return os.path.abspath(chdir)


def _service_of(with_service: str | None, role: str) -> str:
    if with_service is None:
        return ""
    service = composed(check_unreserved(check_role(with_service)))
    if service == role:
        raise BadInput(
            f"the job {role} cannot use its own name for --with",
            hint="pass the name of a service to --with, and choose a different name for the job",
        )
    return service

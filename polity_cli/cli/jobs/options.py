"""Parses the options that define a job. Most are shared with `polity run`, and validated in the same way."""

import os
import re
from collections.abc import Mapping, Sequence
from copy import copy
from datetime import UTC
from math import inf
from typing import Any

import click
from click.core import ParameterSource

from polity_cli.cli.common.options import Location
from polity_cli.cli.runs.run import RunCommand, bounds_of, run, with_attempts
from polity_cli.cli.services.add import location_to_store
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import check_role
from polity_cli.core.operations.drains import check_unreserved
from polity_cli.core.operations.seats import check_seats
from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.definition import JobDefinition, shell_command
from polity_cli.jobs.definitions.environment import assignments_in, check_assignment, with_stored_values
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.schedulers.stored import stored_job
from polity_cli.roles.run.slots.cron import current_datetime, schedule_of, slot_of
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.roles.run.spec import Bounds, CommandSpec, RunSpec, Slot
from polity_cli.system.shell import shell_line

_RUN_OPTIONS = (
    "retries",
    "retry_delay",
    "start_within",
    "max_runtime",
    "stop_signal",
    "lease",
    "check",
    "grace",
    "kill_grace",
    "reason",
    "linger",
)


class JobCommand(RunCommand):
    """A command that takes the definition of a job before its own options."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params[:0] = [
            _param_of_run("role"),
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
                default="root",
                help="Run CMD as this user. Only root can use this option.",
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
                metavar="ROLE",
                help="Run CMD only on the node where the service ROLE is up, and stop CMD if the service "
                "moves.",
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
            *map(_param_of_run, _RUN_OPTIONS),
        ]


def _param_of_run(name: str) -> click.Parameter:
    """Copy a parameter of `polity run`, removing a prefix such as "With a slot: " from its help."""
    param = copy(next(param for param in run.params if param.name == name))
    if isinstance(param, click.Option):
        param.help = re.sub(r"^(?:With|For) [^:.]+: (.)", lambda match: match[1].upper(), param.help or "")
    return param


def env_of(role: str, env: Sequence[str], env_file: str | None) -> tuple[str, ...]:
    """Return the variables that --env-file and --env give to a job, as NAME=VALUE. Raises BadInput."""
    for variable in env:
        check_assignment(variable)
    from_file = [] if env_file is None else assignments_in(env_file)
    old = stored_job(role)
    return with_stored_values([*from_file, *env], {} if old is None else old.variables)


def definition_of(given: Mapping[str, Any], location: Location) -> JobDefinition:
    """Build a job definition from the parameters of a `JobCommand`. Raises BadInput."""
    role = composed(check_unreserved(given["role"]))
    folder = _folder_of(given["chdir"])
    for assignment in given["env"]:
        check_assignment(assignment)
    return JobDefinition(
        role,
        _argv_of(given, folder),
        _schedule_of(given["at"], given["time_zone"]),
        _run_options_in(given) | location_to_store(location),
        given["user"],
        given["private_output"],
        env=given["env"],
        chdir=folder,
        with_service=_service_of(given["with_service"], role),
        has_cron_environment=bool(given["cron_environment"]),
        has_cron_umask=bool(given["cron_umask"]),
        catches_up=given["catch_up"],
    )


def for_crontab(job: JobDefinition) -> JobDefinition:
    """Return the job for this user's crontab. Raises BadInput."""
    has_user = click.get_current_context().get_parameter_source("user") is not ParameterSource.DEFAULT
    if has_user and os.geteuid():
        raise BadInput("a job in your crontab always runs as your own user", hint="omit --user")
    return job._replace(in_crontab=True)


def _schedule_of(line: str, zone: str | None) -> Schedule:
    zone = zone or zone_name()
    return Schedule(" ".join(line.split()), "UTC" if zone == "Etc/UTC" else zone)


def _run_options_in(given: Mapping[str, Any]) -> dict[str, str]:
    """Return the `polity run` options that the user gave explicitly.

    The others are not stored, so they follow the defaults of later versions.
    """
    source_of = click.get_current_context().get_parameter_source
    options = {}
    for name in _RUN_OPTIONS:
        if source_of(name) is not ParameterSource.DEFAULT:
            value = given[name]
            options[name] = f"{value:.10g}" if isinstance(value, float) else str(value)
    return options


def _argv_of(given: Mapping[str, Any], folder: str) -> tuple[str, ...]:
    """Return the job's command.

    A relative path is resolved against `folder`, or else the current directory.
    """
    argv = given["argv"]
    script = given["shell"]
    if script is not None and argv:
        raise BadInput(
            f"--shell and the command {shell_line(argv)} cannot be used together",
            hint="put the whole command in single quotes after --shell",
        )
    if script is not None and script.strip():
        argv = shell_command(script, given["env"])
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


def run_of(definition: JobDefinition, given: Mapping[str, Any]) -> RunSpec:
    """Return the run for the job's latest slot. Raises BadInput."""
    schedule = definition.schedule
    now = current_datetime(UTC)
    local_now = now.astimezone(schedule.tzinfo)
    schedule_of(schedule.line, option="--at")  # `slot_of` checks it too, but its hint names --slot
    slot = slot_of(schedule.line, local_now)
    check_seats(definition.role, 1, slot)
    bounds = Bounds(given["check"], given["grace"], given["kill_grace"])
    if given["lease"]:
        bounds = bounds_of(given["lease"])
    connection_options = Location(**definition.location).args()
    job = RunSpec(
        definition.role,
        # systemd would stop the daemons with the job's unit, but only after the role has been released.
        CommandSpec(
            definition.argv, connection_options, given["stop_signal"], given["linger"], leaves_daemons=False
        ),
        bounds,
        Slot(slot, schedule.line),
        reason=given["reason"],
        wait=True,
        # The timer cannot start the run for the next slot while this run waits.
        wait_for_s=(schedule.next(now) - now).total_seconds(),
        takes_over=True,
        max_runtime_s=given["max_runtime"] or inf,
    )
    return with_attempts(job, given["retries"], given["retry_delay"], False, given["start_within"])

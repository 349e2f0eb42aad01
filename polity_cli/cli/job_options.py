"""The options that define a job. Most are those of `polity run`, with the same checks."""

import os
import re
from collections.abc import Mapping
from copy import copy
from datetime import UTC, datetime
from math import inf
from typing import Any

import click
from click.core import ParameterSource

from polity_cli.cli.options import Location
from polity_cli.cli.run import RunCommand, bounds_of, run, with_attempts
from polity_cli.cli.service_add import lasting_location
from polity_cli.client.drains import check_unreserved
from polity_cli.client.seats import check_seats
from polity_cli.consensus.names import composed
from polity_cli.errors import BadInput
from polity_cli.jobs.definition import Definition
from polity_cli.jobs.schedule import Schedule
from polity_cli.run.job import Bounds, Job
from polity_cli.run.slots.cron import slot_of, zone_name

_OF_RUN = (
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
)


class JobCommand(RunCommand):
    """A command that takes the definition of a job before its own options."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params[:0] = [
            *map(_param_of_run, ("role", "argv")),
            click.Option(
                ["--at"], metavar="'CRON LINE'", required=True, help="When to run: '0 3 * * *', or @daily."
            ),
            click.Option(
                ["--time-zone"],
                metavar="ZONE",
                help="The zone of --at, such as Europe/Berlin [the zone that this machine has now].",
            ),
            click.Option(["--user"], metavar="USER", default="root", help="Run CMD as this user [root]."),
            click.Option(
                ["--private-output"],
                is_flag=True,
                help="`polity job logs` shows the output only to root on the node that ran CMD.",
            ),
            *map(_param_of_run, _OF_RUN),
        ]


def _param_of_run(name: str) -> click.Parameter:
    param = copy(next(it for it in run.params if it.name == name))
    if isinstance(param, click.Option):  # drops a condition such as "With a slot: "
        param.help = re.sub(r"^(?:With|For) [^:.]+: (.)", lambda found: found[1].upper(), param.help or "")
    return param


def definition_of(given: Mapping[str, Any], location: Location) -> Definition:
    """Raises BadInput."""
    source_of = click.get_current_context().get_parameter_source
    options = {
        name: f"{given[name]:.10g}" if isinstance(given[name], float) else str(given[name])
        for name in _OF_RUN
        if source_of(name) is not ParameterSource.DEFAULT
    }
    program, *arguments = given["argv"]
    zone = given["time_zone"] or zone_name()
    return Definition(
        composed(check_unreserved(given["role"])),
        (os.path.abspath(program) if "/" in program else program, *arguments),
        Schedule(" ".join(given["at"].split()), "UTC" if zone == "Etc/UTC" else zone),
        options | lasting_location(location),
        given["user"],
        given["private_output"],
    )


def run_of(definition: Definition, given: Mapping[str, Any]) -> Job:
    """The run for the job's latest slot. Raises BadInput."""
    schedule, now, lease = definition.schedule, datetime.now(UTC), given["lease"]
    try:
        slot = slot_of(schedule.line, now.astimezone(schedule.tzinfo))
    except BadInput as error:
        raise BadInput(str(error), hint=error.hint.replace("--slot", "--at")) from None
    check_seats(definition.role, 1, slot)
    job = Job(
        definition.role,
        definition.argv,
        bounds_of(lease) if lease else Bounds(given["check"], given["grace"], given["kill_grace"]),
        slot,
        line=schedule.line,
        reason=given["reason"],
        connection_options=Location(**definition.location).words(),
        wait=True,
        # The timer cannot start the run for the next slot while this run waits.
        wait_for_s=(schedule.next(now) - now).total_seconds(),
        takes_over=True,
        stop_signal=given["stop_signal"],
        max_runtime_s=given["max_runtime"] or inf,
    )
    return with_attempts(job, given["retries"], given["retry_delay"], False, given["start_within"])

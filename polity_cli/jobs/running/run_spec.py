"""Builds the run for a job's latest scheduled time from its definition."""

from datetime import UTC
from math import inf
from signal import Signals

from polity_cli.core.config.duration import seconds
from polity_cli.core.operations.seats import check_seats
from polity_cli.core.operations.user_reasons import user_reason
from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.definition import LOCATION, RUN_OPTIONS, JobDefinition, option_args
from polity_cli.roles.run.slots.cron import current_datetime, schedule_of, slot_of
from polity_cli.roles.run.spec import LINGER_S, RETRY_DELAY_S, Bounds, CommandSpec, RunSpec, Slot


def run_of(job: JobDefinition, *, leaves_daemons: bool = False) -> RunSpec:
    """Return the run for the job's latest slot. `leaves_daemons` is its scheduler's. Raises BadInput."""
    try:
        if unknown := job.options.keys() - {*RUN_OPTIONS, *LOCATION}:
            raise ValueError(f"{', '.join(sorted(unknown))} is unknown")
        return _run_of(job, leaves_daemons)
    except BadInput:
        raise
    except ValueError as error:
        raise BadInput(
            f"{job.role} cannot start, because its stored options are not valid: {error}",
            hint="run `polity job add` again",
        ) from None


def _run_of(job: JobDefinition, leaves_daemons: bool) -> RunSpec:
    def duration_s(name: str, default_s: float) -> float:
        return seconds(job.options.get(name, default_s))

    schedule = job.schedule
    now = current_datetime(UTC)
    local_now = now.astimezone(schedule.tzinfo)
    schedule_of(schedule.line, option="--at")  # `slot_of` checks it too, but its hint names --slot
    slot = Slot(
        slot_of(schedule.line, local_now),
        schedule.line,
        start_within_s=duration_s("start_within", inf),
        retries=int(job.options.get("retries", 0)),
        retry_delay_s=duration_s("retry_delay", RETRY_DELAY_S),
        is_added=True,
    )
    check_seats(job.role, 1, slot.name)
    bounds = Bounds()
    bounds = Bounds(
        duration_s("check", bounds.check_s),
        duration_s("grace", bounds.grace_s),
        duration_s("kill_grace", bounds.kill_grace_s),
    )
    if "lease" in job.options:
        bounds = Bounds.of_lease(int(duration_s("lease", 0)))
    command = CommandSpec(
        job.argv,
        tuple(option_args(job.location)),
        Signals(int(job.options.get("stop_signal", Signals.SIGTERM))),
        duration_s("linger", LINGER_S),
        leaves_daemons=leaves_daemons,
        ignores_daemons=leaves_daemons,
    )
    return RunSpec(
        job.role,
        command,
        bounds,
        slot,
        reason=user_reason(job.options.get("reason", "")),
        wait=True,
        # The timer cannot start the run for the next slot while this run waits.
        wait_for_s=(schedule.next(now) - now).total_seconds(),
        takes_over=True,
        max_runtime_s=duration_s("max_runtime", inf),
    )

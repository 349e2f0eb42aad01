"""Keeps the removal of a job or service from killing a run. A job that only waits prevents nothing."""

from collections.abc import Iterable
from math import inf

from polity_cli.core.consensus.names import composed
from polity_cli.errors import StillWorking
from polity_cli.jobs.schedulers.scheduler import Scheduler
from polity_cli.jobs.schedulers.timers.timer_scheduler import runs_in_unit
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.services.units import job_lock
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system.shell import shell_word

_NOT_REMOVED = "nothing was removed"


def check_not_running(scheduler: Scheduler, *roles: str, outcome: str = _NOT_REMOVED) -> None:
    """Raise StillWorking if the command of one of these jobs is running on this node."""
    if running := [role for role in roles if scheduler.is_running(role)]:
        jobs = f"job {running[0]} is" if len(running) == 1 else f"jobs {', '.join(running)} are"
        commands = [f"polity job remove --interrupt {shell_word(role)}" for role in running]
        raise _running_error(f"the {jobs} running", "; ".join(commands), outcome)


def check_no_job_runs_with(service: ManagedService, role: str) -> None:
    """Raise StillWorking if the command of a `--with` job of this service is running on this node."""
    if job_lock.held_until_s(service) != inf:
        return
    jobs = [job for units in JobUnits.all() if (job := units.definition())]
    own = [job.role for job in jobs if job.with_service == composed(role)]
    # The lock does not show its holder, whose definition may have changed since the run began.
    running = [name for name in own if runs_in_unit(JobUnits.of(name))] or own or [job.role for job in jobs]
    raise _running_error(
        f"the job {' or '.join(running)} is running with {role}", _stop_command(map(JobUnits.of, running))
    )


def _stop_command(jobs: Iterable[JobUnits]) -> str:
    return f"systemctl stop {' '.join(f'{units.service} {units.manual}' for units in jobs)}"


def _running_error(problem: str, stop_command: str, outcome: str = _NOT_REMOVED) -> StillWorking:
    return StillWorking(
        f"{outcome}, because {problem} on this node",
        hint=f"repeat this command when the run has finished. To interrupt the run, use `{stop_command}`",
    )

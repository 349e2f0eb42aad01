"""Implements the hidden `polity job supervise`, which a job's systemd units run."""

from typing import override

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.options import Command
from polity_cli.cli.jobs.runner import JobRunner
from polity_cli.errors import BadInput, Unfit
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.running import program
from polity_cli.jobs.schedulers.choice import TIMERS, StoredJob
from polity_cli.jobs.schedulers.timers import manual, timer_stamp
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.roles.run.slots.cron import time_of


class _StoredCommand(Command):
    """A command whose arguments are a stored definition, which only `JobDefinition.of` parses."""

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if "--" not in args:
            return super().parse_args(ctx, args)
        return super().parse_args(ctx, ["--", *args])


@click.command(cls=_StoredCommand, hidden=True)
@click.argument("args", nargs=-1, required=True, type=click.UNPROCESSED)
def supervise(args: tuple[str, ...]) -> int:
    """Run a job from its systemd unit. Installed units survive upgrades, so the arguments must not change."""
    is_manual = args[0] == "--manual"
    job = JobDefinition.of(args[1:] if is_manual else args)
    if job is None:
        raise BadInput("the job cannot start, because its unit was edited", hint="run `polity job add` again")
    units = JobUnits.of(job.role)
    if in_unit := units.definition():
        job = job.with_extra_args(in_unit.extra_args())
    stored = StoredJob(TIMERS, units.with_values(job))
    runner = JobRunner(stored, _command_of, manual.report_path(job.role) if is_manual else None)
    if is_manual:
        return runner.run_and_forward(*manual.connect_to_terminal(job.role))
    if not runner.is_due:
        return 0
    return _run_with_catch_up(runner) if job.catches_up else runner.run_and_forward()


def _command_of(job: JobDefinition) -> tuple[str, ...]:
    """Return the job's command line. Raises Unfit, because it must not run without its variables."""
    if job.lacks_values:
        raise Unfit(
            f"{job.role} cannot start, because its --env values are not in "
            f"{JobUnits.of(job.role).env_file(job).path}",
            hint="run `polity job add` again, with each value",
        )
    return program.command_of(job)


def _run_with_catch_up(runner: JobRunner) -> int:
    """Run a job with --catch-up. Unless it exits with status 0, the next boot asks the voters again."""
    slot = runner.spec.slot
    assert slot is not None
    units = JobUnits.of(runner.spec.role)
    due_s = time_of(slot.name).timestamp()
    _write_stamp(units, due_s - 1)
    is_catch_up = not timer_stamp.was_active_at(units, due_s)
    runner.spec = runner.spec._replace(slot=slot._replace(is_catch_up=is_catch_up))
    code = runner.run_and_forward()
    if code == 0:
        _write_stamp(units, due_s)
    return code


def _write_stamp(units: JobUnits, at_s: float) -> None:
    """Write the timer's stamp. A failure must not keep the job from running."""
    try:
        timer_stamp.write(units, at_s)
    except Unfit as error:
        terminal.say(f"polity: {error}")

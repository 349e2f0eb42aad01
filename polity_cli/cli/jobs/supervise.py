"""Runs a job inside its systemd unit. This is a `polity run` for one slot, with its output captured."""

import os
from functools import partial

from polity_cli.cli.common import terminal
from polity_cli.cli.common.options import Location, Options
from polity_cli.cli.runs import execution as run_command
from polity_cli.cli.runs import report as run_report
from polity_cli.errors import PolityError, SlotTaken, Unfit
from polity_cli.preload import preload
from polity_cli.roles.run.slots.cron import time_of
from polity_cli.roles.run.spec import RunSpec, slot_name
from polity_cli.services.jobs import manual, program, timer_stamp
from polity_cli.services.jobs.capture import Capture
from polity_cli.services.jobs.command import CapturedCommand
from polity_cli.services.jobs.definition import JobDefinition
from polity_cli.services.jobs.unit_files import JobUnits


def carry_out(definition: JobDefinition, spec: RunSpec, location: Location, *, is_manual: bool) -> int:
    """Run the job with its output captured, and return the exit code."""
    preload()
    if not is_manual and definition.is_newer_than(slot_name(spec.slot)):
        return 0
    if definition.catches_up and not is_manual:
        return _run_with_catch_up(definition, spec, location)
    return _run_captured(definition, spec, location, is_manual=is_manual)


def _run_with_catch_up(definition: JobDefinition, spec: RunSpec, location: Location) -> int:
    """Run a job with --catch-up. Unless it exits with status 0, the next boot asks the voters again."""
    assert spec.slot is not None
    units = JobUnits.of(spec.role)
    due_s = time_of(spec.slot.name).timestamp()
    _write_stamp(units, due_s - 1)
    slot = spec.slot._replace(is_catch_up=not timer_stamp.was_active_at(units, due_s))
    code = _run_captured(definition, spec._replace(slot=slot), location, is_manual=False)
    if code == 0:
        _write_stamp(units, due_s)
    return code


def _write_stamp(units: JobUnits, at_s: float) -> None:
    """Write the timer's stamp. A failure must not keep the job from running."""
    try:
        timer_stamp.write(units, at_s)
    except Unfit as error:
        terminal.say(f"polity: {error}")


def _run_captured(definition: JobDefinition, spec: RunSpec, location: Location, *, is_manual: bool) -> int:
    os.environ["CRON_TZ"] = definition.schedule.zone
    journal = os.dup(1)
    destinations = [journal]
    if is_manual:
        destinations += manual.connect_to_terminal(spec.role)
    capture = Capture(destinations)
    for fd in (1, 2):
        os.dup2(capture.input, fd)
    try:
        return _run(definition, spec, Options(location=location), capture, is_manual=is_manual)
    except PolityError as error:
        terminal.print_error(error)
        return error.exit_code
    finally:
        terminal.flush()
        capture.flush()
        os.dup2(journal, 2)


def _run(
    definition: JobDefinition, spec: RunSpec, options: Options, capture: Capture, *, is_manual: bool
) -> int:
    report = manual.report_path(spec.role) if is_manual else None
    terminal.log_to_terminal()
    with run_report.report_start_failure(report, spec.role):
        definition = _with_values(definition)
        os.environ.update(program.carriers_of(definition))
        if not definition.with_service:
            program.check_startable(definition)
        spec = spec._replace(work=spec.command._replace(argv=program.command_of(definition)))
        run_command.check(spec._replace(slot=None), options)  # without the warnings about cron
        # Scripts write to /dev/stderr, which only the owner of a pipe can open.
        os.fchown(capture.input, program.account_of(definition.user).pw_uid, -1)
        if is_manual:
            spec = manual.as_manual_run(spec, options.location.settings())
    state_dir = options.location.settings().state_dir
    terminal.never_wait_for_stderr()
    return run_command.execute(
        spec,
        options,
        conflict_exit_code=SlotTaken.exit_code if is_manual else 0,
        report=report,
        new_command=partial(CapturedCommand, definition, capture, state_dir),
    )


def _with_values(definition: JobDefinition) -> JobDefinition:
    """Return the job with the values of its variables. Raises Unfit, because it must not run without them."""
    units = JobUnits.of(definition.role)
    complete = units.with_values(definition)
    if complete.lacks_values:
        raise Unfit(
            f"{definition.role} cannot start, because its --env values are not in "
            f"{units.env_file(definition).path}",
            hint="run `polity job add` again, with each value",
        )
    return complete

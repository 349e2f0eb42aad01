"""Runs a job for its unit or cron entry. This is a `polity run` for one slot, with its output captured."""

import os
from functools import partial

from polity_cli.cli.common import terminal
from polity_cli.cli.common.options import Location, Options
from polity_cli.cli.runs import execution as run_command
from polity_cli.cli.runs import report as run_report
from polity_cli.errors import PolityError, SlotTaken, Unfit
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.running import program
from polity_cli.jobs.running.capture import Capture
from polity_cli.jobs.running.command import CapturedCommand
from polity_cli.jobs.schedulers import manual
from polity_cli.jobs.schedulers.timers import timer_stamp
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.preload import preload
from polity_cli.roles.run.slots.cron import time_of
from polity_cli.roles.run.spec import RunSpec, slot_name
from polity_cli.system.shell import shell_word


def carry_out(definition: JobDefinition, spec: RunSpec, location: Location, report: str | None = None) -> int:
    """Run the job with its output captured, and return the exit code. Only a manual run has a `report`."""
    preload()
    os.environ["CRON_TZ"] = definition.schedule.zone
    if report:
        return _run_captured(definition, spec, location, report)
    if definition.is_newer_than(slot_name(spec.slot)):
        return 0
    if definition.in_crontab:
        return _run_for_cron(definition, spec, location)
    if definition.catches_up:
        return _run_with_catch_up(definition, spec, location)
    return _run_captured(definition, spec, location)


def _run_for_cron(definition: JobDefinition, spec: RunSpec, location: Location) -> int:
    """Run the job so that cron mails polity's own reports, and the job's output only after a failure."""
    capture = Capture([])
    os.dup2(capture.input, 1)
    try:
        code = _run(definition, spec, Options(location=location), capture, report=None)
        if code and capture.last_output is not None:
            _say_failure(definition, code, capture.last_output)
        return code
    finally:
        capture.flush()


def _say_failure(definition: JobDefinition, code: int, output: bytes) -> None:
    text = f"polity: {definition.role} exited with status {code}"
    if definition.is_private:
        terminal.say(f"{text}; `polity job logs {shell_word(definition.role)}` on this node shows its output")
    elif output:
        terminal.say(f"{text}; its last output was:")
        terminal.write_stderr(output.decode(errors="backslashreplace").removesuffix("\n") + "\n")
    else:
        terminal.say(f"{text}, without any output")


def _run_with_catch_up(definition: JobDefinition, spec: RunSpec, location: Location) -> int:
    """Run a job with --catch-up. Unless it exits with status 0, the next boot asks the voters again."""
    assert spec.slot is not None
    units = JobUnits.of(spec.role)
    due_s = time_of(spec.slot.name).timestamp()
    _write_stamp(units, due_s - 1)
    slot = spec.slot._replace(is_catch_up=not timer_stamp.was_active_at(units, due_s))
    code = _run_captured(definition, spec._replace(slot=slot), location)
    if code == 0:
        _write_stamp(units, due_s)
    return code


def _write_stamp(units: JobUnits, at_s: float) -> None:
    """Write the timer's stamp. A failure must not keep the job from running."""
    try:
        timer_stamp.write(units, at_s)
    except Unfit as error:
        terminal.say(f"polity: {error}")


def _run_captured(
    definition: JobDefinition, spec: RunSpec, location: Location, report: str | None = None
) -> int:
    journal = os.dup(1)
    destinations = [journal]
    if report and not definition.in_crontab:
        destinations += manual.connect_to_terminal(spec.role)
    capture = Capture(destinations)
    for fd in (1, 2):
        os.dup2(capture.input, fd)
    try:
        return _run(definition, spec, Options(location=location), capture, report)
    except PolityError as error:
        terminal.print_error(error)
        return error.exit_code
    finally:
        terminal.flush()
        capture.flush()
        os.dup2(journal, 2)


def _run(
    definition: JobDefinition, spec: RunSpec, options: Options, capture: Capture, report: str | None
) -> int:
    is_manual = report is not None
    terminal.log_to_terminal()
    with run_report.report_start_failure(report, spec.role):
        definition = _with_values(definition)
        os.environ.update(program.carriers_of(definition))
        if not definition.with_service:
            program.check_startable(definition)
        argv = program.command_of(definition)
        if definition.in_crontab:
            argv = program.with_errors_on_stdout(argv)
        spec = spec._replace(work=spec.command._replace(argv=argv))
        run_command.check(spec._replace(slot=None), options)  # without the warnings about cron
        if os.geteuid() == 0:  # scripts write to /dev/stderr, which only the owner of a pipe can open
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

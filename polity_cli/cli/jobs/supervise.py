"""Runs a job inside its systemd unit. This is a `polity run` for one slot, with its output captured."""

import os
from functools import partial

from polity_cli.cli.common import terminal
from polity_cli.cli.common.options import Location, Options
from polity_cli.cli.runs import execution as run_command
from polity_cli.cli.runs import report as run_report
from polity_cli.errors import PolityError, SlotTaken
from polity_cli.jobs import manual, program
from polity_cli.jobs.capture import Capture
from polity_cli.jobs.command import CapturedCommand
from polity_cli.jobs.definition import JobDefinition
from polity_cli.run.job import Job, slot_name


def carry_out(definition: JobDefinition, job: Job, location: Location, *, is_manual: bool) -> int:
    """Run the job with its output captured, and return the exit code."""
    if not is_manual and definition.is_newer_than(slot_name(job.slot)):
        return 0
    os.environ["CRON_TZ"] = definition.schedule.zone
    journal = os.dup(1)
    destinations = [journal]
    if is_manual:
        destinations += manual.connect_to_terminal(job.role)
    capture = Capture(destinations)
    for fd in (1, 2):
        os.dup2(capture.input, fd)
    try:
        return _run(definition, job, Options(location=location), capture, is_manual=is_manual)
    except PolityError as error:
        terminal.print_error(error)
        return error.exit_code
    finally:
        terminal.flush()
        capture.flush()
        os.dup2(journal, 2)


def _run(definition: JobDefinition, job: Job, options: Options, capture: Capture, *, is_manual: bool) -> int:
    report = manual.report_path(job.role) if is_manual else None
    terminal.log_to_terminal()
    with run_report.report_start_failure(report, job.role):
        if not definition.with_service:
            program.check_startable(definition)
        job = job._replace(work=job.command._replace(argv=program.command_of(definition)))
        run_command.check(job._replace(slot=None), options)  # without the warnings about cron
        # Scripts write to /dev/stderr, which only the owner of a pipe can open.
        os.fchown(capture.input, program.account_of(definition.user).pw_uid, -1)
        if is_manual:
            job = manual.as_manual_run(job, options.location.settings())
    state_dir = options.location.settings().state_dir
    terminal.never_wait_for_stderr()
    return run_command.execute(
        job,
        options,
        conflict_exit_code=SlotTaken.exit_code if is_manual else 0,
        report=report,
        new_command=partial(CapturedCommand, definition, capture, state_dir),
    )

"""Validates and runs the command of `polity run`, and turns the result into an exit code."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from polity_cli.cli.common import terminal
from polity_cli.cli.common.interruption import Interrupted, Interruption
from polity_cli.cli.common.new_node import offer_demo
from polity_cli.cli.common.options import Options
from polity_cli.cli.runs import report as run_report
from polity_cli.cli.runs.frontend import TerminalFrontend
from polity_cli.core.client.client import Client
from polity_cli.core.config.table_warnings import table_warning
from polity_cli.core.operations.seats import check_seats
from polity_cli.errors import LostElection, OutcomeUnknown, PolityError, SlotTaken
from polity_cli.roles.run.command_runs import (
    CommandRuns,
    RunOutcome,
    check_machine,
    leaves_work_undone,
    result_of,
)
from polity_cli.roles.run.frontend import not_started
from polity_cli.roles.run.holding.runner import SupervisedCommand
from polity_cli.roles.run.slots.cron import warnings_about
from polity_cli.roles.run.slots.retries import Attempts, described
from polity_cli.roles.run.slots.runs import SlotPaused, SlotSkipped
from polity_cli.roles.run.spec import RunSpec, slot_name
from polity_cli.roles.run.work import Ended
from polity_cli.system.clock import monotonic

_FAILURES = (PolityError, Interrupted)


def check(spec: RunSpec, options: Options) -> None:
    """Raise PolityError if the run cannot succeed, before it acquires a role and uses up a slot."""
    check_seats(spec.role, spec.seats, slot_name(spec.slot))
    settings = options.location.settings()
    spec.bounds.check()
    if warning := table_warning(settings, spec.role):
        terminal.say(f"polity: {warning}")
    if spec.slot and spec.slot.line:
        for warning in warnings_about(spec.slot.line):
            terminal.say(f"polity: {warning}")
    check_machine(spec, settings)


def execute(
    spec: RunSpec,
    options: Options,
    *,
    conflict_exit_code: int = 3,
    report: str | None = None,
    new_command: Callable[..., SupervisedCommand] | None = None,
    on_skip: Callable[[PolityError | None], None] | None = None,
) -> int:
    """Run the job, write its report to the file `report`, and return the exit code.

    `on_skip` gets the obstacle if this node gives up on a slot for which it knows of no run.
    """
    started = monotonic()
    frontend = TerminalFrontend(spec, verbose=options.verbose)
    client = Client(options.location.settings())
    new_work = partial(new_command or SupervisedCommand, cancelled_by=lambda: frontend.interruption.signal)
    runs = CommandRuns(client, frontend, new_work, options.location.settings, _FAILURES)
    attempts = None
    if spec.slot:
        attempts = Attempts(spec, spec.slot, client, frontend, is_silent=not conflict_exit_code)
    try:
        ended = attempts.make(runs.execute) if attempts else runs.execute(spec)
    except _FAILURES as error:
        if runs.is_working:  # a report that says "not_started" would invite a second run
            raise
        offer_demo(error, client.settings)
        if on_skip and attempts and not attempts.own and not attempts.progress.runs:
            _report_skip(error, runs, on_skip)
        code, reason = _report_failure(error, frontend.interruption, runs, spec, conflict_exit_code)
        if attempts and attempts.own_latest is not None and not frontend.interruption.signal:
            code = result_of(attempts.own_latest).code
    else:
        _, code, reason = result_of(ended)
        _report_end(ended, runs, spec)
    if report is not None:
        run_report.write(report, _build_report(spec, runs, attempts, code, reason, monotonic() - started))
    with suppress(Interrupted):  # a signal no longer changes the exit code
        client.close()
    return code


def _report_skip(
    error: PolityError | Interrupted, runs: CommandRuns, on_skip: Callable[[PolityError | None], None]
) -> None:
    if isinstance(error, SlotSkipped):
        on_skip(error.obstacle or (runs.latest.why_waiting if runs.latest else None))
    elif isinstance(error, Interrupted):
        on_skip(not_started())
    elif isinstance(error, SlotPaused) or not isinstance(error, SlotTaken):
        on_skip(error)


def _build_report(
    spec: RunSpec, runs: CommandRuns, attempts: Attempts | None, code: int, reason: str, seconds: float
) -> dict[str, object]:
    """Return the report on the last run that started the command, or on the latest run if none did."""
    run = runs.latest
    outcome = RunOutcome.NOT_STARTED
    cause = None
    if runs.started is not None:
        run = runs.started.run
        outcome = result_of(runs.started.ended).outcome
        cause = runs.started.ended.ending.cause
    held = None if run is None else run.held
    recorded = attempts.progress.runs if attempts else ()
    by_number = {slot_run.attempt: slot_run for slot_run in (*recorded, *runs.slot_runs)}
    return run_report.content(
        held.spec.role if held is not None and held.spec.seat > 1 else spec.role,
        outcome,
        code,
        node="" if run is None else run.node,
        term=None if held is None else held.tenure.term,
        slot=slot_name(spec.slot),
        attempt=runs.slot_runs[-1].attempt if runs.slot_runs else None,
        attempts=[by_number[number] for number in sorted(by_number)],
        was_released=run is not None and run.was_released,
        reason=reason,
        cause=cause,
        seconds=seconds,
    )


def _report_end(ended: Ended, runs: CommandRuns, spec: RunSpec) -> None:
    """Print the details of the last run that its exit code does not convey."""
    if ended.unstarted:
        _report_unused_slot(runs)
    elif spec.has_retries and ended.has_failed:  # cron mails output, not exit codes
        terminal.say(f"polity: {described(spec.role, runs.slot_runs[-1])}")


def _report_unused_slot(runs: CommandRuns) -> None:
    if slot := runs.free_slot:
        terminal.say(f"  the run for {slot.plain_name} can still be started")


def _report_failure(
    raised: PolityError | Interrupted,
    interruption: Interruption,
    runs: CommandRuns,
    spec: RunSpec,
    conflict_code: int,
) -> tuple[int, str]:
    """Print why the command was not started. Returns the exit code and the reason."""
    number = interruption.signal
    error = _error_to_show(raised, interruption, runs)
    interruption.defer_signals()  # stops its timer
    is_undone = leaves_work_undone(error)
    code = 128 + number if number else error.exit_code
    # With --retries, a job that was not completed keeps a nonzero exit code, because some wrappers hide the
    # output of a successful command. A pause is deliberate, so it is no failure.
    has_failed = is_undone and spec.has_retries and not isinstance(error, SlotPaused)
    if code == LostElection.exit_code and not has_failed:
        code = conflict_code
    # With --conflict-exit-code 0, a conflict is reported only if no node runs the command.
    if code or is_undone:
        terminal.print_error(error)
        is_slot_used = isinstance(error, SlotTaken) and not is_undone
        has_started = runs.latest is not None and runs.latest.has_started
        if not is_slot_used and not has_started:
            _report_unused_slot(runs)
    return code, str(error)


def _error_to_show(
    error: PolityError | Interrupted, interruption: Interruption, runs: CommandRuns
) -> PolityError:
    """Return the error to print. After a signal, it describes how far the run had progressed."""
    if interruption.signal and runs.started is not None:
        return PolityError("interrupted; this node will not make another attempt")
    if isinstance(error, Interrupted):
        return PolityError(interruption.message())
    may_still_win = isinstance(error, OutcomeUnknown) and runs.latest is not None and runs.latest.held is None
    if interruption.signal and not may_still_win:
        return not_started()
    return error

"""What `polity run` does with its job: checks it, runs it, and turns the result into an exit code."""

from contextlib import suppress
from time import monotonic

from polity_cli.cli import run_report, terminal
from polity_cli.cli.interruption import Interrupted, Interruption
from polity_cli.cli.options import Options
from polity_cli.cli.run_frontend import TerminalFrontend
from polity_cli.client.client import Client
from polity_cli.client.explain import shell_word
from polity_cli.client.seats import check_seats
from polity_cli.consensus.names import invisible_in
from polity_cli.errors import BadConfiguration, LostElection, OutcomeUnknown, PolityError, SlotTaken
from polity_cli.run.job import Job
from polity_cli.run.lifecycle import Ended, Run, not_started
from polity_cli.run.runner import ROLE_LOST, UNHEALTHY, SupervisedCommand
from polity_cli.run.slots.cron import warnings_about
from polity_cli.system import processes


def check(job: Job, options: Options) -> None:
    """Raise the PolityError of a run that cannot succeed, before it wins a role and uses up a slot."""
    check_seats(job.role, job.seats, job.slot)
    settings = options.location.settings()
    job.bounds.check()
    table = settings.misspelt_table(job.role)
    if table is not None:
        why = "it has an invisible character" if invisible_in(job.role) else "case matters in names"
        terminal.say(f"polity: the table [roles.{table}] does not apply to {shell_word(job.role)}: {why}")
    for warning in warnings_about(job.line) if job.line else ():
        terminal.say(f"polity: {warning}")
    if not processes.can_be_found():
        raise BadConfiguration(
            "/proc does not show here which processes a command starts, so polity could not end all of them",
            hint="mount the /proc of polity's own process namespace, as `nsenter --mount --pid` and "
            "`unshare --mount-proc` do",
        )
    processes.find_program(job.argv[0])


def execute(job: Job, options: Options, *, conflict_exit_code: int = 3, report: str | None = None) -> int:
    """Run the job, write its report to the file `report`, and return the exit code."""
    started = monotonic()
    frontend = TerminalFrontend(job, verbose=options.verbose)
    command = SupervisedCommand(cancelled_by=lambda: frontend.interruption.signal)
    client = Client(options.location.settings())
    run = Run(job, command, client, frontend, options.location.settings)
    try:
        ended = run.execute()
    except (PolityError, Interrupted) as error:
        if run.has_started:  # a report that says "not_started" would invite a second run
            raise
        outcome = "not_started"
        code, reason = _report_failure(error, frontend.interruption, run, conflict_exit_code)
    else:
        outcome, code, reason = _result_of(ended)
    if outcome == "not_started" and job.slot and run.given_back:
        terminal.say(f"  the slot {job.slot} is still free")
    if report is not None:
        content = run_report.content(
            run.job.role if run.held is not None and run.job.seat > 1 else job.role,
            outcome,
            code,
            node=run.node,
            term=None if run.held is None else run.held.tenure.term,
            slot=job.slot,
            given_back=run.given_back,
            reason=reason,
            seconds=monotonic() - started,
        )
        run_report.write(report, content)
    with suppress(Interrupted):  # the exit code stands
        client.close()
    return code


def _result_of(ended: Ended) -> tuple[str, int, str]:
    """The outcome, the exit code and the reason for the report."""
    if ended.unstarted:
        return "not_started", ended.code, ended.unstarted
    if ended.lost:
        return "lost", ROLE_LOST, ended.lost
    if ended.unhealthy:
        return "unhealthy", UNHEALTHY, ended.unhealthy
    if ended.timed_out_s:
        return "timed_out", ended.code, ended.reason
    return "ran", ended.code, ended.reason if ended.stopped_by else ""


def _report_failure(
    error: PolityError | Interrupted, interruption: Interruption, run: Run, conflict_exit_code: int
) -> tuple[int, str]:
    """Print why the command was not started. Returns the exit code and the reason."""
    number = interruption.signal
    if isinstance(error, Interrupted):
        error = PolityError(interruption.message())
    elif number and (run.held is not None or not isinstance(error, OutcomeUnknown)):
        error = not_started()
    interruption.defer_signals()  # stops its timer
    code = 128 + number if number else error.exit_code
    if code == LostElection.exit_code:
        code = conflict_exit_code
    # With --conflict-exit-code 0 a conflict is no error, unless nobody runs the command.
    is_idle = isinstance(error, LostElection) and error.is_gone
    if code or is_idle or (isinstance(error, SlotTaken) and error.is_news):
        terminal.print_error(error)
    return code, str(error)

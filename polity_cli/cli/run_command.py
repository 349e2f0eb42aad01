"""What `polity run` does with its job: checks it, runs it, and turns the result into an exit code."""

from collections.abc import Callable
from contextlib import suppress
from time import monotonic, time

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
from polity_cli.run.lifecycle import Run, not_started
from polity_cli.run.reasons import ending_of
from polity_cli.run.runner import ROLE_LOST, UNHEALTHY, SupervisedCommand
from polity_cli.run.slots.cron import warnings_about
from polity_cli.run.slots.retries import Attempts, described
from polity_cli.run.slots.runs import Fate, SlotRun
from polity_cli.run.work import Ended
from polity_cli.system import processes
from polity_cli.system.clock import boottime_s
from polity_cli.system.disks import hung_disk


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
    if not job.wait and Client.dialer.is_disk_hung(settings, job.timeout_s):
        raise hung_disk(settings.state_dir)


def execute(
    job: Job,
    options: Options,
    *,
    conflict_exit_code: int = 3,
    report: str | None = None,
    new_command: Callable[..., SupervisedCommand] | None = None,
) -> int:
    """Run the job, write its report to the file `report`, and return the exit code."""
    started = monotonic()
    frontend = TerminalFrontend(job, verbose=options.verbose)
    client = Client(options.location.settings())
    runs = _Runs(options, client, frontend, new_command or SupervisedCommand)
    attempts = Attempts(job, client, frontend, is_silent=not conflict_exit_code)
    try:
        ended = attempts.make(runs.execute)
    except (PolityError, Interrupted) as error:
        if runs.is_working:  # a report that says "not_started" would invite a second run
            raise
        code, reason = _report_failure(error, frontend.interruption, runs, job, conflict_exit_code)
        if attempts.own_latest is not None and not frontend.interruption.signal:
            code = _result_of(attempts.own_latest)[1]
    else:
        _, code, reason = _result_of(ended)
        if ended.unstarted:
            _say_if_free(runs.latest)
        elif job.retries and ended.has_failed:  # cron mails output, not exit codes
            terminal.say(f"polity: {described(job.role, runs.slot_runs[-1])}")
    if report is not None:
        known = {run.attempt: run for run in (*attempts.progress.runs, *runs.slot_runs)}
        run = runs.latest if runs.started is None else runs.started[0]
        held = None if run is None else run.held
        content = run_report.content(
            held.job.role if held is not None and held.job.seat > 1 else job.role,
            "not_started" if runs.started is None else _result_of(runs.started[1])[0],
            code,
            node="" if run is None else run.node,
            term=None if held is None else held.tenure.term,
            slot=job.slot,
            attempt=runs.slot_runs[-1].attempt if runs.slot_runs else None,
            attempts=[known[attempt] for attempt in sorted(known)],
            given_back=run is not None and run.given_back,
            reason=reason,
            cause=None if runs.started is None else ending_of(runs.started[1].reason).cause,
            seconds=monotonic() - started,
        )
        run_report.write(report, content)
    with suppress(Interrupted):  # the exit code stands
        client.close()
    return code


class _Runs:
    """Makes a `Run` for each attempt. `started` is the last run that started the command, with its end."""

    def __init__(
        self,
        options: Options,
        client: Client,
        frontend: TerminalFrontend,
        new_command: Callable[..., SupervisedCommand],
    ) -> None:
        self.latest: Run | None = None
        self.started: tuple[Run, Ended] | None = None
        self.slot_runs: list[SlotRun] = []
        self.is_working = False
        """Whether a command has started, and its end is unknown."""
        self._options = options
        self._client = client
        self._frontend = frontend
        self._new_command = new_command

    def execute(self, job: Job) -> Ended:
        command = self._new_command(cancelled_by=lambda: self._frontend.interruption.signal)
        run = self.latest = Run(job, command, self._client, self._frontend, self._options.location.settings)
        try:
            ended = run.execute()
        except (PolityError, Interrupted):
            self.is_working = run.has_started
            if not run.has_started:
                run.close()
            raise
        if not ended.unstarted:
            self.started = run, ended
            self.slot_runs += [_slot_run(run, ended)] if job.slot else []
        if job.retries:
            run.close()  # other runs on this node need the lock meanwhile, and so may its agent
        return ended


def _slot_run(run: Run, ended: Ended) -> SlotRun:
    """An attempt that has just ended, as `polity slots` will show it."""
    assert run.held is not None
    job, now_s = run.job, time()
    begun_at = int(now_s - (boottime_s() - run.held.confirmed_s))
    found = SlotRun(
        job.plain_slot, Fate.RUNNING, run.node, run.held.tenure.term, begun_at, attempt=job.attempt
    )
    return found.ended(ended.reason, int(now_s))


def _say_if_free(run: Run | None) -> None:
    if run is not None and run.job.slot and run.job.attempt == 1 and run.given_back:
        terminal.say(f"  the slot {run.job.slot} is still free")


def _result_of(ended: Ended) -> tuple[str, int, str]:
    """The outcome, the exit code and the reason for the report."""
    if ended.unstarted:
        return "not_started", ended.code, ended.unstarted
    if ended.lost:
        return "lost", ROLE_LOST, ended.lost
    if ended.unhealthy:
        return "ran", UNHEALTHY, ended.reason
    return "ran", ended.code, ended.reason if ended.stopped_by or ended.timed_out_s else ""


def _report_failure(
    error: PolityError | Interrupted, interruption: Interruption, runs: _Runs, job: Job, conflict_code: int
) -> tuple[int, str]:
    """Print why the command was not started. Returns the exit code and the reason."""
    number, run = interruption.signal, runs.latest
    is_in_doubt = isinstance(error, OutcomeUnknown) and run is not None and run.held is None
    if runs.started is not None and number:
        error = PolityError("interrupted; this node makes no further attempt")
    elif isinstance(error, Interrupted):
        error = PolityError(interruption.message())
    elif number and not is_in_doubt:
        error = not_started()
    interruption.defer_signals()  # stops its timer
    # With --conflict-exit-code 0 a conflict is no error, unless nobody runs the command.
    is_used = isinstance(error, SlotTaken) and not error.is_news
    is_news = (
        error.is_gone if isinstance(error, LostElection) else isinstance(error, SlotTaken) and not is_used
    )
    code = 128 + number if number else error.exit_code
    # With retries the exit code says so too, for wrappers that hide the output of a success.
    if code == LostElection.exit_code and not (is_news and job.retries):
        code = conflict_code
    if code or is_news:
        terminal.print_error(error)
        if not is_used and not (run is not None and run.has_started):
            _say_if_free(run)
    return code, str(error)

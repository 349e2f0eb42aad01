"""Runs a job for its unit or cron entry. This is a `polity run` for one slot, with its output captured."""

import os
import syslog
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from importlib import import_module

from polity_cli.cli.common import terminal
from polity_cli.cli.common.options import Location, Options
from polity_cli.cli.runs import execution as run_command
from polity_cli.cli.runs import report as run_report
from polity_cli.errors import PolityError, SlotTaken
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.environment import account_of
from polity_cli.jobs.results.history_recorder import HistoryRecorder
from polity_cli.jobs.running import mail, program
from polity_cli.jobs.running.capture import Capture
from polity_cli.jobs.running.command import CapturedCommand
from polity_cli.jobs.running.manual_run import as_manual_run
from polity_cli.jobs.running.run_spec import run_of
from polity_cli.jobs.schedulers.choice import StoredJob
from polity_cli.preload import preload
from polity_cli.roles.run.spec import RunSpec, slot_name


class JobRunner:
    """The process that a scheduler starts for one scheduled time, on each node of the job.

    `command_of` returns the job's command line. Only a manual run has a `report`, the file for its result.
    After the constructor, no file of polity is read. It raises BadInput.
    """

    def __init__(
        self, stored: StoredJob, command_of: Callable[[JobDefinition], tuple[str, ...]], report: str | None
    ) -> None:
        self._stored = stored
        self._command_of = command_of
        self._report = report
        self._transcript = mail.Transcript() if stored.job.mails_output and report is None else None
        self._command_class = CapturedCommand
        # With a lazy import, `preload` would read all code of the services for each job.
        if stored.job.with_service:
            self._command_class = import_module("polity_cli.jobs.running.service_command").ServiceCommand
        preload()
        os.environ["CRON_TZ"] = stored.job.schedule.zone
        self.spec: RunSpec = run_of(stored.job, leaves_daemons=stored.scheduler.leaves_daemons)

    @property
    def is_due(self) -> bool:
        return self._report is not None or not self._stored.job.is_newer_than(slot_name(self.spec.slot))

    def new_capture(self, destinations: Iterable[int]) -> Capture:
        return Capture(destinations, self._transcript.put if self._transcript else None)

    def mail_output(self, exit_code: int) -> None:
        """Mail the output of this node's attempts, if there is any. A failure is only reported."""
        job = self._stored.job
        try:
            if self._transcript and (output := self._transcript.text()):
                mail.send(job, output, exit_code)
        except PolityError as error:
            text = f"polity: cannot mail the output of {job.role} to {job.mail_to}: {error}"
            terminal.say(text)
            if not self._stored.scheduler.has_journal:  # cron's own mail is likely to fail too
                syslog.syslog(syslog.LOG_CRON | syslog.LOG_ERR, terminal.printable(text))

    def run_and_forward(self, *other_destinations: int) -> int:
        """Run the job, pass all output on to stdout and these descriptors, and return the exit code."""
        stdout = os.dup(1)
        capture = self.new_capture([stdout, *other_destinations])
        for fd in (1, 2):
            os.dup2(capture.input, fd)
        try:
            code = self.run(capture)
            self.mail_output(code)
            return code
        except PolityError as error:
            terminal.print_error(error)
            return error.exit_code
        finally:
            terminal.flush()
            capture.flush()
            os.dup2(stdout, 2)

    def run(self, capture: Capture) -> int:
        """Run the job, and return the exit code. Its output must go to `capture`. Raises PolityError."""
        job, spec = self._stored.job, self.spec
        is_manual = self._report is not None
        options = Options(location=Location(**job.location))
        terminal.log_to_terminal()
        on_skip = None if is_manual else partial(HistoryRecorder(*self._stored).skip, slot_name(spec.slot))
        with run_report.report_start_failure(self._report, spec.role), _recording_skip(on_skip):
            spec = spec._replace(work=spec.command._replace(argv=self._command_of(job)))
            os.environ.update(program.carriers_of(job))
            if not job.with_service:
                program.check_startable(job)
            run_command.check(spec._replace(slot=None), options)  # without the warnings about cron
            if job.user is not None:  # scripts write to /dev/stderr, which only the owner of a pipe can open
                os.fchown(capture.input, account_of(job.user).pw_uid, -1)
            if is_manual:
                spec = as_manual_run(spec, options.location.settings())
        state_dir = options.location.settings().state_dir
        terminal.never_wait_for_stderr()
        return run_command.execute(
            spec,
            options,
            conflict_exit_code=SlotTaken.exit_code if is_manual else 0,
            report=self._report,
            new_command=partial(self._command_class, self._stored, capture, state_dir),
            on_skip=on_skip,
        )


@contextmanager
def _recording_skip(on_skip: Callable[[PolityError], None] | None) -> Iterator[None]:
    try:
        yield
    except PolityError as error:
        if on_skip is not None:
            on_skip(error)
        raise

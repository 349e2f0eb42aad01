"""What `polity run` does: it acquires the role, runs the command, gives the role back, and exits."""

from collections.abc import Sequence
from contextlib import suppress
from time import monotonic
from typing import NoReturn

from polity_cli.cli import run_report, terminal
from polity_cli.cli.arguments import Options
from polity_cli.cli.interruption import Interrupted, Interruption
from polity_cli.cli.run_acquire import Acquisition, not_started
from polity_cli.client.explain import shell_word
from polity_cli.consensus.names import invisible_in
from polity_cli.consensus.tenure import check_role
from polity_cli.errors import BadConfiguration, LostElection, OutcomeUnknown, PolityError, SlotTaken
from polity_cli.run import runner
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import Job
from polity_cli.run.slots import NOT_STARTED, ended_with
from polity_cli.run.watchdog_link import WatchdogLink
from polity_cli.system import processes

_SHORTAGES = (OSError, MemoryError, ImportError)
"""A lack of files or memory raises these, even in an import. That must not hide the command's exit code."""


def run(role: str, argv: Sequence[str]) -> None:
    """Run the command with the defaults of all options, without importing click; return if there is none."""
    if argv:
        job, options = Job(role, tuple(argv)), Options()
        check(job, options)
        RunCommand(job, options).run()


def check(job: Job, options: Options) -> None:
    """Raise the PolityError of a run that cannot succeed, before it wins a role and uses up a slot."""
    check_role(job.role)
    settings = options.location.settings()
    job.bounds.check(settings.failover_of(job.role))
    table = settings.misspelt_table(job.role)
    if table is not None:
        why = "it has an invisible character" if invisible_in(job.role) else "case matters in names"
        terminal.say(f"polity: the table [roles.{table}] does not apply to {shell_word(job.role)}: {why}")
    if not processes.can_be_found():
        raise BadConfiguration(
            "/proc does not show here which processes a command starts, so polity could not end all of them",
            hint="mount the /proc of polity's own process namespace, as `nsenter --mount --pid` and "
            "`unshare --mount-proc` do",
        )
    processes.find_program(job.argv[0])


class RunCommand:
    """One call of `polity run`."""

    def __init__(
        self,
        job: Job,
        options: Options,
        *,
        keep: bool = False,
        conflict_exit_code: int = 3,
        report: str | None = None,
    ) -> None:
        self._job = job
        self._options = options
        self._keep = keep
        self._conflict_exit_code = conflict_exit_code
        self._report = report
        self._started = monotonic()
        self._watchdog = WatchdogLink()
        self._acquisition = Acquisition(job, options, self._watchdog)

    def run(self) -> NoReturn:
        terminal.never_wait_for_stderr()
        try:
            held = self._acquisition.acquire()
        except (PolityError, Interrupted) as error:
            self._exit_without_a_start(error)
        self._acquisition.progress.clear()
        running = runner.Runner(held, lambda text: terminal.say(f"polity: {text}"), self._watchdog)
        running.start(lambda: self._acquisition.interruption.signal)
        ended = running.wait()
        if ended.may_run_on:
            held.note_survivors()
        given_back = False
        if self._keep and not ended.unstarted and not ended.lost:
            if not ended.may_run_on:
                held.note_end()
            held.lock.clear()
        else:
            reason = NOT_STARTED if ended.unstarted else ended.lost or ended_with(ended.code)
            given_back = self._give_back(
                held, reason, released=not ended.may_run_on, spares_slot=bool(ended.unstarted)
            )
        running.close()
        if ended.unstarted:
            self._exit("not_started", ended.code, held, given_back, reason=ended.unstarted)
        if ended.lost:
            self._exit("lost", 122, held, given_back, reason=ended.lost)
        self._exit("ran", ended.code, held, given_back)

    def _exit_without_a_start(self, error: PolityError | Interrupted) -> NoReturn:
        """Give the role back if it was won, print the error, and exit."""
        acquisition, number = self._acquisition, self._acquisition.interruption.signal
        held, given_back = acquisition.held, False
        if isinstance(error, Interrupted):
            error = PolityError(acquisition.interruption.message())
        elif number and (held is not None or not isinstance(error, OutcomeUnknown)):
            error = not_started()
        acquisition.interruption.note_requests()  # stops its timer: giving back has another
        if held is not None:
            given_back = self._give_back(held, NOT_STARTED, released=acquisition.is_free, spares_slot=True)
        acquisition.progress.clear()
        code = 128 + number if number else error.exit_code
        if code == LostElection.exit_code:
            code = self._conflict_exit_code
        # With --conflict-exit-code 0 a conflict is no error, unless nobody runs the command.
        is_idle = isinstance(error, LostElection) and error.is_gone
        if code or is_idle or (isinstance(error, SlotTaken) and error.is_news):
            terminal.print_error(error)
        self._exit("not_started", code, held, given_back, reason=str(error))

    def _give_back(self, held: HeldRole, reason: str, *, released: bool, spares_slot: bool) -> bool:
        """Give the role back; a failure is only reported, because this node's voter tries again."""
        role = self._job.role
        slow = f"still giving {role} back; Ctrl-C leaves that to the voter on {held.node}"
        status = terminal.StatusLine()
        interruption = Interruption()
        interruption.listen(lambda: status.draw(slow), has_asked=True)
        try:
            return held.give_back(
                timeout_s=self._options.timeout,
                released=released,
                spares_slot=spares_slot,
                reason=reason,
                should_stop=lambda: interruption.signal != 0,
            )
        except (PolityError, Interrupted, *_SHORTAGES) as error:
            status.clear()
            if released:
                with suppress(*_SHORTAGES):
                    held.note_end()
            why = "interrupted" if interruption.signal else error
            terminal.print_error(
                PolityError(
                    f"{role} (term {held.tenure.term}) is not given back yet: {why}",
                    hint="the voter on this node keeps trying; to do it yourself: "
                    f"`polity resign {shell_word(role)}`",
                )
            )
            return False
        finally:
            interruption.note_requests()  # stops its timer
            status.clear()

    def _exit(
        self, outcome: str, code: int, held: HeldRole | None, given_back: bool, *, reason: str = ""
    ) -> NoReturn:
        """Write the report, and exit."""
        if outcome == "not_started" and self._job.slot and given_back:
            terminal.say(f"  the slot {self._job.slot} is still free")
        if self._report is not None:
            content = run_report.content(
                self._job.role,
                outcome,
                code,
                node=self._acquisition.node,
                term=None if held is None else held.tenure.term,
                slot=self._job.slot,
                given_back=given_back,
                reason=reason,
                seconds=monotonic() - self._started,
            )
            run_report.write(self._report, content)
        if not given_back:
            self._acquisition.remember()
        terminal.exit_now(code)

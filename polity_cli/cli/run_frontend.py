"""Connects `polity run` to the terminal and to signals, before its command starts and after it has ended."""

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from time import monotonic

from polity_cli.cli import terminal
from polity_cli.cli.interruption import Interrupted, Interruption
from polity_cli.cli.progress import Progress
from polity_cli.client.connect import open_session
from polity_cli.client.session import Session
from polity_cli.config.settings import Settings
from polity_cli.errors import PolityError
from polity_cli.run.frontend import Frontend
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import Job


class TerminalFrontend(Frontend):
    """Shows progress on stderr, and stops the run at a signal."""

    def __init__(self, job: Job, *, verbose: bool) -> None:
        # SIGUSR1 and SIGUSR2 are meant for the command, which does not run yet.
        self.interruption = Interruption(signal.SIGUSR1, signal.SIGUSR2)
        self._progress = Progress(verbose=verbose, started=monotonic())
        # cron mails every line of output, so a run for a slot is quiet unless stderr is a terminal.
        self._is_quiet = bool(job.slot) and not verbose and not os.isatty(2)

    def should_stop(self) -> bool:
        return self.interruption.signal != 0

    @contextmanager
    def session(self, settings: Settings, timeout_s: float) -> Iterator[Session]:
        progress = self._progress
        self.interruption.listen(lambda: progress.draw(f"waiting for the Serf agent at {settings.rpc_addr}"))
        try:
            with open_session(settings, timeout_s, watch=progress, should_stop=self.should_stop) as session:
                progress.members = session.members
                self.interruption.defer_signals()
                try:
                    yield session
                finally:
                    progress.end(session.undecodable_answers, session.rolled_back)
        finally:
            progress.clear()

    @contextmanager
    def giving_back(self, held: HeldRole) -> Iterator[Callable[[], bool]]:
        slow = f"still giving {held.job.role} back; Ctrl-C leaves that to the voter on {held.node}"
        status, interruption = terminal.StatusLine(), Interruption()
        interruption.listen(lambda: status.draw(slow), has_asked=True)
        try:
            yield lambda: interruption.signal != 0
        except (PolityError, Interrupted) as error:
            if interruption.signal:
                raise PolityError("interrupted") from error
            raise
        finally:
            interruption.defer_signals()  # stops its timer
            status.clear()

    def show_progress(self, text: str) -> None:
        self._progress.note(text)

    def report(self, text: str, *, hint: str = "", is_urgent: bool = False) -> None:
        self._progress.clear()
        if is_urgent or not self._is_quiet:
            terminal.print_error(PolityError(text, hint=hint))

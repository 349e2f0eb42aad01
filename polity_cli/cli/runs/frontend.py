"""Connects `polity run` to the terminal and to signals, before its command starts and after it has ended."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import override

from polity_cli.cli.common import terminal
from polity_cli.cli.common.interruption import Interrupted, Interruption
from polity_cli.cli.common.progress import WAITING_FOR_VOTERS, ProgressLine
from polity_cli.cli.common.terminal import status_line
from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.errors import PolityError
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.spec import RunSpec
from polity_cli.system.clock import monotonic
from polity_cli.system.stop import Stop


class TerminalFrontend(Frontend):
    """Shows progress on stderr, and stops the run at a signal."""

    def __init__(self, spec: RunSpec, *, verbose: bool) -> None:
        # SIGUSR1 and SIGUSR2 are meant for the command, which does not run yet.
        self.interruption = Interruption(signal.SIGUSR1, signal.SIGUSR2)
        super().__init__(self.interruption)
        self._current_interruption = self.interruption
        self._rolled_back: set[str] = set()
        self._progress = ProgressLine(verbose=verbose, started=monotonic())
        # cron mails every line of output, so a run for a slot is quiet unless stderr is a terminal.
        self._is_quiet = spec.is_job and not verbose and not os.isatty(2)
        # A run that waits looks at the holder again and again, and rarely reports it.
        self._reads_start_times = not (spec.wait or self._is_quiet)

    @property
    @override
    def was_signalled(self) -> bool:
        return self._current_interruption.has_heard

    @contextmanager
    @override
    def session(self, client: Client, timeout_s: float, options: SessionOptions) -> Iterator[Session]:
        options = options._replace(reads_start_times=self._reads_start_times)
        progress = self._progress
        self.interruption.listen()
        try:
            status_line.start(f"waiting for the Serf agent at {client.settings.rpc_addr}")
            with client.session(self.stop, timeout_s, watch=progress, options=options) as session:
                progress.members = session.members
                status_line.text = WAITING_FOR_VOTERS
                self.interruption.defer_signals()
                try:
                    yield session
                finally:
                    # A standby opens many sessions, but should report each rolled-back voter only once.
                    unreported = set(session.rolled_back) - self._rolled_back
                    progress.end(session.undecodable_answers, sorted(unreported))
                    self._rolled_back.update(session.rolled_back)
        finally:
            status_line.stop()

    @contextmanager
    @override
    def releasing_role(self, held: HeldRole) -> Iterator[Stop]:
        slow_message = (
            f"still releasing {held.spec.role}; press Ctrl-C to let polity on {held.node} release it later"
        )
        interruption = Interruption()
        self._current_interruption = interruption
        interruption.listen(has_asked=True)
        try:
            status_line.start(slow_message, shows_waits=False)
            yield interruption
        except (PolityError, Interrupted) as error:
            if interruption.signal:
                raise PolityError("interrupted") from error
            raise
        finally:
            interruption.defer_signals()  # stops its timer
            status_line.stop()

    @override
    def show_progress(self, text: str) -> None:
        self._progress.note(text)

    @override
    def report(self, text: str, *, hint: str = "", is_urgent: bool = False) -> None:
        status_line.text = ""  # the report explains the wait
        if is_urgent or not self._is_quiet:
            terminal.print_error(PolityError(text, hint=hint))

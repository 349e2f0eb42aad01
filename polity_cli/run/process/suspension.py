"""Keeps the lease of a job on a terminal alive while the job is suspended, as after Ctrl-Z.

Suspending a client such as psql does not stop the work on its server, so the lock must stay. The runner
cannot simply ignore Ctrl-Z, because a shell shows its prompt only once its child has stopped. Nor can it stay
awake: bash and zsh would take the job for running, send no SIGCONT for `fg`, and not warn at `exit`. So the
watchdog wakes the runner for each renewal, and then suspends it again.
bash may therefore repeat its "Stopped" notice, and a `bg` during a renewal may have to be repeated.

Mutual exclusion does not depend on any of this. Only a confirmation by a quorum moves the deadline.
"""

import os
import signal
from contextlib import ExitStack, suppress
from math import inf
from typing import NamedTuple

from polity_cli.run.process.command import SharedGroupCommand
from polity_cli.run.run_locks import showing_suspension
from polity_cli.system import processes
from polity_cli.system.clock import boottime_s
from polity_cli.system.process_stat import has_name, stat_field


class _RunnerWakeUp(NamedTuple):
    """The state of the job just before the watchdog woke the runner."""

    was_suspended: bool
    """False if the command ignores Ctrl-Z."""
    had_terminal: bool
    """Whether the job was still in the foreground, which means that no shell has reacted to its stop."""


class Suspension:
    """Wakes and suspends the `runner`, which is the parent of this process.

    `invocation_id` is that of the run file, through which the agent learns that the command is suspended.
    """

    def __init__(self, runner: int, command: SharedGroupCommand, invocation_id: str) -> None:
        self._runner = runner
        self._command = command
        self._invocation_id = invocation_id
        self._deadline_s = -inf
        self._renew_at_s = -inf
        self._wake_up: _RunnerWakeUp | None = None
        """Set while the runner is awake only to renew the lease."""
        self._has_suspended_runner = False
        self._is_ending = False
        self._shown: ExitStack | None = None

    def step(self, deadline_s: float) -> bool:
        """Wake or suspend the runner as needed. Return True if it must complete an `fg` for the shell."""
        is_renewed = deadline_s != self._deadline_s
        if is_renewed:
            self._deadline_s = deadline_s
            self._renew_at_s = (boottime_s() + deadline_s) / 2
        is_stopped = self._is_runner_stopped()
        self._show(bool(is_stopped or self._shown) and not self._is_ending and self._command.is_suspended())
        if is_stopped:
            self._wake_up = None
            if self._is_ending or boottime_s() >= self._renew_at_s:
                self._wake_runner()
        elif wake_up := self._wake_up:
            if self._has_terminal() and not wake_up.had_terminal:
                self._wake_up = None
                return True
            if is_renewed:
                self._wake_up = None
                self._suspend_runner(wake_up)
        return False

    def sleep_s(self) -> float:
        """Return the time within which `step` must be called again, even with the shortest lease."""
        now_s = boottime_s()
        if now_s < self._renew_at_s:
            return self._renew_at_s - now_s
        return (self._deadline_s - now_s) / 4

    def end(self) -> None:
        """Keep the runner awake from now on, because it has to release the role."""
        self._is_ending = True
        self._wake_up = None
        self._show(False)
        # The latest TSTP may still be pending, in which case CONT discards it.
        if self._has_suspended_runner or self._is_runner_stopped():
            self._wake_runner()

    def _wake_runner(self) -> None:
        if not self._is_ending:
            self._wake_up = _RunnerWakeUp(self._command.is_suspended(), self._has_terminal())
        self._has_suspended_runner = False
        self._signal_runner(signal.SIGCONT)

    def _suspend_runner(self, wake_up: _RunnerWakeUp) -> None:
        is_resumed = wake_up.was_suspended and not self._command.is_suspended()
        # sudo(8) would queue each stop of its child, and need an `fg` for every one of them.
        if not (is_resumed or self._has_terminal() or has_name(self._runner_field(4), b"sudo")):
            self._has_suspended_runner = True
            self._signal_runner(signal.SIGTSTP)  # unlike STOP, it has no effect once the shell is gone

    def _show(self, is_suspended: bool) -> None:
        if is_suspended and self._shown is None:
            self._shown = ExitStack()
            self._shown.enter_context(showing_suspension(self._invocation_id))
        elif not is_suspended and self._shown is not None:
            self._shown.close()
            self._shown = None

    def _is_runner_stopped(self) -> bool:
        return os.getppid() == self._runner and processes.state_of(self._runner) == "T"

    def _has_terminal(self) -> bool:
        return self._runner_field(8) == processes.group_of(self._runner)

    def _runner_field(self, number: int) -> int:
        with suppress(OSError):  # the runner has died
            return stat_field(self._runner, number)
        return -1

    def _signal_runner(self, number: int) -> None:
        if os.getppid() == self._runner:  # otherwise its ID may belong to another process by now
            processes.signal_all([self._runner], number)

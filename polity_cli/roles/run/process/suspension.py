"""Lets the watchdog report a suspended command on a terminal, and keep its runner awake.

The runner ignores Ctrl-Z (`system/proxy.py`), but cannot ignore SIGSTOP, which nano sends to the whole job.

Mutual exclusion does not depend on any of this. Only a confirmation by a quorum moves the deadline.
"""

import os
import signal
from contextlib import ExitStack
from math import inf

from polity_cli.roles.run.process.command import SharedGroupCommand
from polity_cli.roles.run.run_locks import showing_suspension
from polity_cli.system import processes
from polity_cli.system.clock import boottime_s
from polity_cli.system.proxy_link import proxy

_SEARCH_SHARE = 0.05
"""The share of its time that the watchdog may spend on searching a command with thousands of processes."""


class Suspension:
    """Watches a command and its `runner`, which is the parent of this process.

    `invocation_id` is that of the run file, through which the agent learns that the command is suspended.
    """

    def __init__(self, runner: int, command: SharedGroupCommand, invocation_id: str) -> None:
        self._runner = runner
        self._command = command
        self._invocation_id = invocation_id
        self._search_at_s = -inf
        self._shown: ExitStack | None = None

    def step(self) -> None:
        """Continue the runner if it is stopped, and show whether the command is."""
        # Once the runner is no longer the parent, its ID may belong to another process.
        if processes.state_of(self._runner) == "T" and os.getppid() == self._runner:
            processes.signal_all([self._runner], signal.SIGCONT)
        started_s = boottime_s()
        if started_s >= self._search_at_s:
            self._show(self._is_suspended())
            self._search_at_s = started_s + (boottime_s() - started_s) / _SEARCH_SHARE

    def end(self) -> None:
        """Stop showing the command as suspended, because it has ended or is being stopped."""
        self._search_at_s = inf
        self._show(False)

    def _is_suspended(self) -> bool:
        states = self._command.states()
        # A process that /proc hides counts as stopped while the shell's job is.
        return "T" in states or ("?" in states and processes.state_of(proxy.pid or self._runner) == "T")

    def _show(self, is_suspended: bool) -> None:
        if is_suspended and self._shown is None:
            self._shown = ExitStack()
            self._shown.enter_context(showing_suspension(self._invocation_id))
        elif not is_suspended and self._shown is not None:
            self._shown.close()
            self._shown = None

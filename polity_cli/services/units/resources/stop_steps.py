"""Tracks the attempts and the urgency of one stop.

Every kind of resource runs its stop steps through this.
"""

from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import NamedTuple

from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources import stop_commands
from polity_cli.system import systemd
from polity_cli.system.clock import backoff_s, monotonic
from polity_cli.system.log import logger
from polity_cli.system.systemd import ActiveState, State, is_down
from polity_cli.system.threads import run_in_thread

_FIRST_RETRY_S = 0.1
"""The first retry delay. Killed processes need a moment to release a mount."""
LONGEST_RETRY_S = 5.0
"""The maximum retry delay. It is short, so that a blocked role recovers soon after the cause is fixed."""


class StopAttempt(NamedTuple):
    task: Future[object]
    number: int
    retry_at_s: float


class StopSteps:
    """Runs and retries the steps of one stop. `on_done` is called when each attempt finishes.

    For `is_unhealthy`, see `stop_commands.pending_commands_of`.
    """

    def __init__(
        self, definition: Definition, on_done: Callable[[Future[object]], object], *, is_unhealthy: bool
    ) -> None:
        self._definition = definition
        self._on_done = on_done
        self.is_unhealthy = is_unhealthy
        self.is_hurried = False
        self.is_killed = False
        self.skips_stop_commands = False
        self.attempts: dict[tuple[str, str], StopAttempt] = {}
        """The latest attempt for each unit and action."""
        self.pending_commands: dict[str, stop_commands.PendingStopCommands] = {}
        """The stop commands to retry, kept here so that `systemctl reset-failed` cannot hide them."""
        self.sigterm_sent_s: dict[str, float] = {}
        """When polity first sent TERM for each unit."""
        self.mounted: set[str] = set()
        """The listed mounts whose disks this stop has found mounted."""
        self.killed: set[str] = set()
        """The services to which polity has sent SIGKILL."""
        self.overdue: set[str] = set()
        """The services that have exceeded the default stop timeout."""
        self.unordered: set[str] = set()
        """The units whose stop no longer waits for the units that depend on them."""

    def must_kill(self, name: str) -> bool:
        """Return whether the time for a clean stop of this service is over."""
        return self.is_killed or name in self.overdue

    def ask_systemd(self, name: str, state: State) -> None:
        """Queue a stop. This is repeated, because a start cancels a stop that still waits for other units."""
        # A second stop would cancel a restart and make its caller fail. The restart is harmless, because
        # nothing can start without the permit.
        if is_down(state) or state["ActiveState"] == ActiveState.DEACTIVATING:
            return
        stop = partial(systemd.systemctl, "stop", "--no-block")
        task = self.attempt(name, "stop", partial(stop, "--", name))
        if task.done() and (
            self.is_hurried or name in self.unordered or name in self._definition.before_mounts
        ):
            self.attempt(name, "stop now", partial(stop, "--job-mode=ignore-dependencies", "--", name))

    def attempt(self, name: str, action: str, work: Callable[[], object]) -> Future[object]:
        """Start `work`, unless its last attempt still runs or was too recent. Returns the latest attempt."""
        last = self.attempts.get((name, action))
        if last is not None and not (last.task.done() and monotonic() >= last.retry_at_s):
            return last.task
        number = 1 if last is None else last.number + 1
        logger.debug("%s: attempt %d of the step %r", name, number, action)
        task = run_in_thread(f"polity {action}", work)
        task.add_done_callback(self._on_done)
        retry_at_s = monotonic() + backoff_s(number, _FIRST_RETRY_S, LONGEST_RETRY_S)
        self.attempts[name, action] = StopAttempt(task, number, retry_at_s)
        return task

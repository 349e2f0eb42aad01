"""Stops the resources of a service in reverse order, and retries until each is confirmed to have stopped.

One thread polls their state and chooses the next step. Each potentially slow command runs in its own thread.

A *stage* is a listed unit together with its followers.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf

from polity_cli.errors import Unfit
from polity_cli.services.units.definition import FAILED_STOP_S, is_mount
from polity_cli.services.units.resources import disk_jobs
from polity_cli.services.units.resources.parts import parts_of
from polity_cli.services.units.resources.resources import Resources, Unchecked
from polity_cli.services.units.resources.states import (
    has_no_stop_timeout,
    stop_began_s,
    was_killed_after_timeout,
    was_killed_in_earlier_stop,
)
from polity_cli.services.units.resources.stop_steps import LONGEST_RETRY_S, StopSteps
from polity_cli.services.units.resources.unit_watcher import poll_interval_since
from polity_cli.system.clock import monotonic
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop, Wakeup
from polity_cli.system.systemd import ActiveState, State, UnitResult, is_down
from polity_cli.system.threads import run_in_thread

BLOCKED_S = 5.0
"""A stop that takes longer is reported as blocked, unless systemd is still working on it."""
_BUSY_POLL_S = 0.2
"""The longest polling interval during a stop.

It delays every switchover, and every stop that has to finish before a watchdog reset.
"""
_BETWEEN_STEPS_S = 2.0
"""For this long after a unit has stopped, the stop counts as in progress even if systemd looks idle."""
_STUCK_S = 2 * LONGEST_RETRY_S
"""After this long without any change, every way of stopping has been tried, including SIGKILL."""


class Removal:
    """Stops all resources, starting immediately. Remove the permit first, or a unit could start again.

    `left` describes what is still active, and the future `gone` becomes True when nothing is.
    `wait_for_starts` must return once no other thread can request a start. For `is_unhealthy`, see
    `pending_commands_of`. `default_timeout_s` is the stop timeout for each service that has none of its own.
    For `failed_units` it is `FAILED_STOP_S` instead. `on_first_states` receives the unit states before this
    stop has changed any of them.
    """

    def __init__(
        self,
        resources: Resources,
        wait_for_starts: Callable[[], object] = lambda: None,
        *,
        is_unhealthy: bool = False,
        default_timeout_s: float = inf,
        failed_units: frozenset[str] = frozenset(),
        on_first_states: Callable[[dict[str, State]], object] | None = None,
    ) -> None:
        self.left: str = Unchecked("cannot check anything yet")
        self._resources = resources
        self._on_first_states = on_first_states
        self._role = resources.definition.role
        self._default_timeout_s = default_timeout_s
        self._failed_units = failed_units
        self._stopping_since_s: dict[str, float] = {}
        self._last_stopping_s = monotonic()
        """When any of the units was last seen to be shutting down."""
        self._is_busy = True
        self._max_stopped_count = 0
        self._last_progress_s = -inf
        self._changed_s = monotonic()
        self._seen_without_timeout: set[str] = set()
        """The units that were seen without a timeout result, so that a later timeout belongs to this stop."""
        self._has_systemd_killed = False
        self._waits_for_job = False
        self._closed = Stop()
        self._wakeup = Wakeup()
        self._steps = StopSteps(resources.definition, self._wakeup.wake, is_unhealthy=is_unhealthy)
        self.gone = run_in_thread("polity stop", partial(self._run, wait_for_starts))

    @property
    def is_stopping(self) -> bool:
        """Whether a stop is under way, so that waiting may help."""
        return self._is_busy or monotonic() < self._last_progress_s + _BETWEEN_STEPS_S

    @property
    def is_stuck(self) -> bool:
        """Whether all that was tried has failed, so that waiting does not help."""
        return not self.is_stopping and monotonic() > self._changed_s + _STUCK_S

    @property
    def has_killed(self) -> bool:
        """Whether SIGKILL was sent during this stop, by polity or by systemd after TimeoutStopSec=."""
        return bool(self._steps.killed) or self._has_systemd_killed

    def hurry(self) -> None:
        """Wait no longer for units that depend on a resource, and stop all services at once."""
        if not self._steps.is_hurried:
            logger.debug(
                "%s: stopping all units at once, because time is short and %s", self._role, self.left
            )
            self._steps.is_hurried = True
            self._wakeup.wake()

    def kill(self) -> None:
        """Kill the processes and drop the virtual IPs now. This works even if systemd does not respond."""
        if not self._steps.is_killed:
            self._steps.is_hurried = True
            self._steps.is_killed = True
            self._resources.address_keeper.drop()
            self._steps.killed.update(self._resources.kill())
            for job in disk_jobs.kill(self._resources.service):
                logger.warning("the job %s did not stop in time to unmount its disk, and was killed", job)
            self._wakeup.wake()
            if self._steps.killed:
                logger.warning("%s did not stop in time, and was killed", self._resources.definition.text)

    def silence(self) -> None:
        """Ensure that no process can acknowledge a write on the mounts to a client. Raises Unfit, OSError.

        The virtual IPs are removed too, because the kernel's NFS server has no process to kill.
        """
        resources = self._resources
        if not resources.states:
            raise Unfit(self.left)
        self.kill()
        resources.address_keeper.remove()
        if address := resources.address_keeper.presence():
            raise Unfit(address)
        resources.kill()
        for unit in resources.definition.mounts:
            resources.mount(unit).kill_users()

    def forgive(self) -> None:
        """Accept an operator's confirmation in place of successful stop commands.

        Everything that polity can observe is still checked.
        """
        self._steps.skips_stop_commands = True
        self._wakeup.wake()

    def close(self) -> None:
        self._closed.set()

    def _run(self, wait_for_starts: Callable[[], object]) -> bool:
        wait_for_starts()
        while not self._closed.is_set():
            with suppress(FileNotFoundError):
                os.unlink(self._resources.service.unblock_file)
                self._steps.skips_stop_commands = True
            try:
                left = self._advance_stop(self._read_states())
            except (Unfit, OSError) as error:
                left = Unchecked(f"cannot check the units: {error}")
                self._is_busy = False
            if not left:
                return True
            if left != self.left:
                logger.debug("%s: still stopping, because %s", self._role, left)
                self._changed_s = monotonic()
                self.left = left
            pause_s = poll_interval_since(self._changed_s)
            self._wakeup.sleep(pause_s if self.is_stuck else min(pause_s, _BUSY_POLL_S))
        return False

    def _read_states(self) -> dict[str, State]:
        states = self._resources.look()
        if self._on_first_states is not None:
            with suppress(Unfit):  # the stop matters more
                self._on_first_states(states)
            self._on_first_states = None
        return states

    def _advance_stop(self, states: dict[str, State]) -> str:
        """Take the next step for each resource that is due to stop. Return what is still active."""
        resources = self._resources
        self._detect_systemd_kills(states)
        self._kill_overdue(states)
        if self._steps.is_killed:
            self._steps.killed.update(resources.kill())
        left = self._remove_units(states)
        down = sum(map(is_down, states.values()))
        if down > self._max_stopped_count:
            self._max_stopped_count = down
            self._last_progress_s = monotonic()
        self._is_busy = self._waits_for_job or self._is_under_way(states)
        if left:
            return left[0]
        resources.address_keeper.remove()
        return resources.address_keeper.presence()

    def _remove_units(self, states: dict[str, State]) -> list[str]:
        """Stop the stages in reverse order, as far as is possible now. Return what is still active."""
        left: list[str] = []
        jobs = self._remaining_jobs()
        self._waits_for_job = bool(jobs)
        for stage in reversed(self._resources.stages):
            unit = stage[0]
            if left and not self._may_stop_early(unit):
                break
            if jobs and is_mount(unit):
                return [*left, f"the job {jobs[0]} is still running"]
            if self._steps.is_killed and unit in self._resources.definition.before_mounts:
                self._steps.killed.update(self._resources.kill(stage))
            answers = [self._remove(name, states[name]) for name in self._stoppable_units(stage, states)]
            left += [answer for answer in answers if answer]
            if is_mount(unit) and any(answers):
                break
        return left

    def _remaining_jobs(self) -> list[str]:
        """Return the `--with` jobs that an unmount must wait for. They stop once the permit is gone."""
        if self._steps.is_killed:
            disk_jobs.kill(self._resources.service)  # a command may have forked during the first kill
            return []
        return sorted(disk_jobs.running(self._resources.service))

    def _stoppable_units(self, stage: list[str], states: dict[str, State]) -> list[str]:
        """Return the units of a stage that may stop now. A service may need its parts until it is down."""
        names = [name for name in reversed(stage) if name in states]
        leader = states[stage[0]]
        if self._steps.is_hurried or is_down(leader):
            return names
        return [name for name in names if name not in parts_of(leader)]

    def _may_stop_early(self, unit: str) -> bool:
        """Return whether a listed unit may stop even though a later one has not stopped completely."""
        if unit in self._resources.definition.before_mounts:
            return False
        return self._steps.is_killed if is_mount(unit) else self._steps.is_hurried

    def _is_under_way(self, states: dict[str, State]) -> bool:
        """Return whether systemd, or the first attempt of a step, is still busy."""
        if any(attempt.number == 1 and not attempt.task.done() for attempt in self._steps.attempts.values()):
            return True
        return any(self._resources.kind(name, state).is_stopping(state) for name, state in states.items())

    def _kill_overdue(self, states: dict[str, State]) -> None:
        """Apply the default timeout. It counts for each unit separately, so the others keep their time."""
        now_s = monotonic()
        for name, state in states.items():
            if state["ActiveState"] != ActiveState.DEACTIVATING:
                continue
            self._last_stopping_s = now_s
            stopping_s = now_s - self._stopping_since_s.setdefault(name, min(now_s, stop_began_s(state)))
            timeout_s = FAILED_STOP_S if name in self._failed_units else self._default_timeout_s
            if has_no_stop_timeout(state) and stopping_s >= timeout_s:
                if name not in self._steps.overdue:
                    logger.warning("%s did not stop within %g s. Killing it", name, timeout_s)
                self._steps.overdue.add(name)
                self._steps.killed.update(self._resources.kill([name]))

    def _remove(self, name: str, state: State) -> str:
        # systemd first stops the units that depend on this one, and those may have no timeout either.
        wait_s = FAILED_STOP_S if self._failed_units else self._default_timeout_s
        if not is_mount(name) and monotonic() >= self._last_stopping_s + wait_s:
            self._steps.unordered.add(name)
        return self._resources.kind(name, state).remove(self._resources, state, self._steps)

    def _detect_systemd_kills(self, states: dict[str, State]) -> None:
        for name, state in states.items():
            if name not in self._seen_without_timeout and was_killed_in_earlier_stop(state):
                self._has_systemd_killed = True
            if state["Result"] != UnitResult.TIMEOUT:
                self._seen_without_timeout.add(name)
            elif name in self._seen_without_timeout and was_killed_after_timeout(state):
                self._has_systemd_killed = True

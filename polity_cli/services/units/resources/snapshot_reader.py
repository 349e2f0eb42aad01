"""Takes snapshots of a service's units during one term, with everything that the rules need to know."""

from collections.abc import Mapping
from contextlib import suppress
from math import inf

from polity_cli.services.units import job_lock
from polity_cli.services.units.resources.login_sessions import LeftoverWorkers
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.services.units.resources.resources import Resources
from polity_cli.services.units.resources.snapshot import UnitSnapshot
from polity_cli.services.units.resources.states import (
    awaits_restart,
    is_running,
    is_up,
    stop_began_s,
    time_of,
    was_killed_in_earlier_stop,
)
from polity_cli.services.units.resources.unit_watcher import UnitWatcher
from polity_cli.system import systemd
from polity_cli.system.clock import monotonic
from polity_cli.system.systemd import ActiveState, State, is_down

_NEEDS = ("Requires", "BindsTo", "PartOf")
_DEPENDENCY_PROPERTIES = (
    *("ActiveState", "SubState", "NRestarts", "StopPropagatedFrom"),
    *("ActiveExitTimestampMonotonic", "InactiveExitTimestampMonotonic"),
)


class SnapshotReader:
    """Builds each `UnitSnapshot` from systemd's state and from what earlier snapshots showed."""

    def __init__(self, resources: Resources, watcher: UnitWatcher) -> None:
        self._resources = resources
        self._definition = resources.definition
        self._watcher = watcher
        self._latest: UnitSnapshot | None = None
        self._last_up_s: dict[str, float] = {}
        """When each service was last seen to be up."""
        self._listed: list[str] = []
        self._job_until_s = 0.0
        self._leftovers = LeftoverWorkers()
        self._killed_s: dict[str, float] = {}

    def look(self, since_s: float) -> UnitSnapshot:
        """Return a snapshot of the units. For `since_s`, see `ResourceRequest`. Raises Unfit, OSError."""
        began_s = monotonic()
        job_before_s = self._poll_job_lock()
        states = self._watcher.look()
        job_until_s = max(job_before_s, self._poll_job_lock())
        self._update_kill_list()
        if self._latest is None or states is not self._latest.states:
            self._last_up_s |= {unit: began_s for unit in self._definition.services if is_up(states[unit])}
            jobs = self._queued_jobs(states)
            needs = self._failed_dependencies(states, jobs, since_s)
            self._latest = UnitSnapshot(
                self._definition, states, {}, jobs, needs, self._find_hiding_mount(states)
            )
        observations = {name: self._resources.observe(name, state) for name, state in states.items()}
        has_leftovers = self._leftovers.stop(states.values())
        self_stopped = frozenset(
            name for name in states if self._watcher.has_stopped_itself(name, states[name])
        )
        return self._latest._replace(
            observations=observations,
            job_until_s=job_until_s,
            has_leftovers=has_leftovers,
            self_stopped=self_stopped,
            killed_s=self._latest_kill_s(states),
        )

    def last_snapshot(self, states: Mapping[str, State], since_s: float) -> UnitSnapshot:
        """Return a snapshot for the unit states at the beginning of a stop.

        This does not query any container engine or disk. Raises Unfit.
        """
        observations = dict.fromkeys(states, ResourceObservation())
        latest = self._latest
        if latest is None or latest.states != states:
            jobs = self._queued_jobs(states)
            latest = UnitSnapshot(
                self._definition, states, {}, jobs, self._failed_dependencies(states, jobs, since_s), ()
            )
        return latest._replace(observations=observations, job_until_s=self._poll_job_lock())

    def _latest_kill_s(self, states: Mapping[str, State]) -> float:
        """Return `killed_s`. A kill that a unit's state still shows is left for `Removal` to report."""
        latest_s = self._leftovers.killed_s
        for name, state in states.items():
            if was_killed_in_earlier_stop(state):
                self._killed_s[name] = time_of(state, "InactiveEnter") if is_down(state) else monotonic()
            else:
                latest_s = max(latest_s, self._killed_s.get(name, 0.0))
        return latest_s

    def _poll_job_lock(self) -> float:
        """Return `job_until_s`. A killed job records no finish time, so it counts as finishing now."""
        until_s = job_lock.held_until_s(self._resources.service)
        if until_s < self._job_until_s == inf:
            self._job_until_s = monotonic()
            self._watcher.wake()  # systemd's signal about the job's last start may not have arrived yet
        self._job_until_s = max(self._job_until_s, until_s)
        return self._job_until_s

    def _update_kill_list(self) -> None:
        if self._resources.names != self._listed:
            with suppress(OSError):  # the next snapshot tries again
                self._resources.write_kill_list()
                self._listed = self._resources.names

    def _queued_jobs(self, states: Mapping[str, State]) -> dict[str, str]:
        """Return the types of the queued jobs. Ordinary starts are skipped, as each query costs a process."""
        jobs = {}
        for unit in self._definition.services:
            state = states[unit]
            is_starting = state["ActiveState"] == ActiveState.ACTIVATING and not awaits_restart(state)
            if state["Job"] and not (is_down(state) or is_starting):
                jobs[unit] = systemd.job_type(unit)
        return jobs

    def _failed_dependencies(
        self, states: Mapping[str, State], jobs: Mapping[str, str], since_s: float
    ) -> dict[str, str]:
        result = {}
        for unit in self._definition.services:
            state = states[unit]
            has_gone_down = is_down(state) and not state["Job"] and time_of(state, "InactiveEnter") > since_s
            if (has_gone_down or jobs.get(unit) == "stop") and (
                needed := self._failed_dependency(unit, state)
            ):
                result[unit] = needed
        return result

    def _failed_dependency(self, unit: str, state: State) -> str:
        """Return a dependency that stopped before this unit or failed to restart, or "".

        If an operator stops a dependency, it stops after this unit instead.
        """
        last_up_s = max(self._last_up_s.get(unit, 0.0), time_of(state, "Condition"))
        stopping_since_s = stop_began_s(state)
        needs = systemd.closure([unit], _NEEDS, _DEPENDENCY_PROPERTIES)
        for name, other in needs.items():
            has_ended_first = last_up_s < time_of(
                other, "ActiveExit"
            ) <= stopping_since_s and _propagates_exit(name, needs)
            has_failed = other["ActiveState"] == ActiveState.FAILED or awaits_restart(other)
            has_failed_later = has_failed and time_of(other, "InactiveExit") > stopping_since_s
            if name != unit and (has_ended_first or has_failed_later):
                return name
        return ""

    def _find_hiding_mount(self, states: Mapping[str, State]) -> tuple[str, ...]:
        for service in self._definition.services:
            for mount in self._definition.mounts_before(service):
                both_run = is_running(states[service]) and is_running(states[mount])
                came_later = time_of(states[mount], "ActiveEnter") > time_of(states[service], "InactiveExit")
                if both_run and came_later and self._resources.has_hidden_files(service, mount):
                    return service, mount
        return ()


def _propagates_exit(name: str, needs: Mapping[str, State]) -> bool:
    """Return whether a dependency's exit propagates to other units. Requires= propagates only a restart."""
    if awaits_restart(needs[name]) or int(needs[name]["NRestarts"] or 0):
        return True
    bindings = (state[key] for state in needs.values() for key in ("BindsTo", "StopPropagatedFrom"))
    return any(name in systemd.names_in(binding) for binding in bindings)

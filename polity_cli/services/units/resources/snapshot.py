"""Defines a snapshot of a service's units, and pure functions that interpret a single snapshot.

A follower's `leader` is the listed unit that it moves with.
"""

from collections.abc import Mapping
from typing import NamedTuple

from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources.kinds.interface import related
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.services.units.resources.parts import STARTS
from polity_cli.services.units.resources.states import awaits_restart, is_dying, is_running, is_task, time_of
from polity_cli.system.systemd import ActiveState, State, is_down, names_in


class UnitSnapshot(NamedTuple):
    """The state of the units on the holder. It is not atomic, because systemd reports them one by one."""

    definition: Definition
    states: Mapping[str, State]
    """The states of the listed units and their followers."""
    observations: Mapping[str, ResourceObservation]
    jobs: Mapping[str, str]
    """The type of the queued job, such as start or stop, for each listed service that is not down."""
    failed_needs: Mapping[str, str]
    """Maps a stopping or stopped service to the dependency whose failure stopped it."""
    hidden: tuple[str, ...]
    """A service, and a mount that hides its open files."""
    job_until_s: float = 0.0
    """When the last `--with` job finished on this node, or inf while one is running."""
    has_leftovers: bool = False
    """Whether workers of a stopped service are still running in login sessions."""
    self_stopped: frozenset[str] = frozenset()
    """The units whose latest stop is known to have begun without a request."""
    killed_s: float = 0.0
    """When a unit or its workers were last killed without ending the term, or 0."""

    def followers_of(self, unit: str) -> list[str]:
        """Return the followers that start with a listed unit. This excludes jobs started by a timer."""
        followers = self.states.keys() - self.definition.units
        return sorted(followers.intersection(related(self.states[unit], *STARTS)))

    def has_crashed(self, unit: str) -> bool:
        state = self.states[unit]
        return awaits_restart(state) or is_dying(state) or bool(self.observations[unit].lost)

    def affected_by_failure(self, unit: str) -> frozenset[str]:
        """Return a failed unit, any others that have crashed, and the units that cannot work without them."""
        affected: set[str] = set()
        reached = {unit, *self.failed_needs, *filter(self.has_crashed, self.states)}
        while reached != affected:
            affected = set(reached)
            for name, state in self.states.items():
                if affected.intersection(related(state, "Requires", "BindsTo")):
                    reached.add(name)
        return frozenset(affected)

    def has_dropped_out(self, follower: str, leader: str) -> bool:
        """Return whether a long-running follower has stopped since `leader` was started."""
        state = self.states[follower]
        if is_running(state) or is_task(state) or state["ConditionResult"] == "no":
            return False
        return time_of(state, "ActiveExit") > time_of(self.states[leader], "InactiveExit")

    def has_trigger(self, unit: str) -> bool:
        """Return whether a start of this unit may come from a socket or a timer, rather than an operator."""
        triggers = names_in(self.states[unit]["TriggeredBy"])
        return any(name not in self.states or not is_down(self.states[name]) for name in triggers)

    def services_below(self, mount: str) -> list[str]:
        """Return the services whose files a start of this unit would hide."""
        if not is_down(self.states[mount]):
            return []
        later = [unit for unit in self.definition.services if mount in self.definition.mounts_before(unit)]
        return [unit for unit in later if not self._is_down_or_awaiting_restart(unit)]

    @property
    def without_mount(self) -> tuple[str, ...]:
        """A service that runs without an earlier mount, and that mount, or empty if none does."""
        for mount in self.definition.mounts:
            for service in self.services_below(mount):
                if (
                    self.states[service]["ActiveState"] != ActiveState.DEACTIVATING
                    and self.jobs.get(service) != "stop"
                ):
                    return service, mount
        return self.hidden

    @property
    def why_not_up(self) -> str:
        """A message about the first unit that is not confirmed to be up, or "" if all are up."""
        for unit in self.definition.units:
            if not is_running(self.states[unit]):
                return f"{unit} is {self.states[unit]['ActiveState']}"
            for name in [unit, *self.followers_of(unit)]:
                if self.has_dropped_out(name, unit):
                    return f"{name} is {self.states[name]['ActiveState']}"
                if evidence := self.observations[name].lost or self.observations[name].doubt:
                    return evidence
        return "{} runs without {}".format(*self.hidden) if self.hidden else ""

    @property
    def missing_layer(self) -> str:
        """The first of the disk's layers that does not run, or ""."""
        return next((unit for unit in self.definition.disk_layers if not is_running(self.states[unit])), "")

    @property
    def running_service(self) -> str:
        """The first service after the mounts that is neither down nor awaiting a restart, or ""."""
        return next(
            (unit for unit in self.definition.servers if not self._is_down_or_awaiting_restart(unit)), ""
        )

    @property
    def is_stopped(self) -> bool:
        """Whether a listed unit is down, and nothing is starting."""
        if self.has_leftovers:
            return False
        units = self.definition.units
        if any(self.states[unit]["Job"] and self.jobs.get(unit) != "stop" for unit in units):
            return False
        return any(not is_running(self.states[unit]) or self.observations[unit].lost for unit in units)

    @property
    def has_planned_stop(self) -> bool:
        """Whether a service has a stop or restart job that was not caused by a failure."""
        return any(
            job in ("stop", "restart") and unit not in self.failed_needs and not self.has_crashed(unit)
            for unit, job in self.jobs.items()
        )

    def latest_s(self, *events: str) -> float:
        """Return when any of these events last happened to a long-running unit."""
        names = list(self.definition.units)
        for unit in self.definition.units:
            names += [name for name in self.followers_of(unit) if not _restarts_by_itself(self.states[name])]
        states = [self.states[name] for name in names]
        # A start that systemd skipped does not count.
        started = [state for state in states if is_running(state) or state["ConditionResult"] != "no"]
        return max((time_of(state, event) for state in started for event in events), default=0.0)

    def _is_down_or_awaiting_restart(self, service: str) -> bool:
        return is_down(self.states[service]) or awaits_restart(self.states[service])


def _restarts_by_itself(follower: State) -> bool:
    """Return whether a follower starts again by itself, which must not keep resetting the health checks."""
    return is_task(follower) or int(follower["NRestarts"] or 0) > 0


class StandbySnapshot(NamedTuple):
    """The snapshot of a node on which no resource should be active."""

    stray: str = ""
    """A description of a resource that is active anyway.

    It is also "" if systemd could not be queried, so an empty value proves nothing.
    """
    tried_s: float = 0.0
    """The result of the function `tried_s`."""


def tried_s(definition: Definition, states: Mapping[str, State]) -> float:
    """Return the time of the latest attempt to start a service. Each attempt tests the unit's conditions."""
    return max((time_of(states[unit], "Condition") for unit in definition.services), default=0.0)

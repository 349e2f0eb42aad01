"""Manages a unit that runs a Docker or Podman container. `resources/containers.py` talks to the engine.

A unit's *workload* is the container or Compose stack that it starts.
"""

from collections.abc import Iterator
from functools import partial
from typing import override

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import BadInput
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources.containers import (
    STARTS_CONTAINER,
    Container,
    ContainerState,
    ContainerWatch,
)
from polity_cli.services.units.resources.engines import DOCKER, Throttle
from polity_cli.services.units.resources.kinds.interface import ResourceContext
from polity_cli.services.units.resources.kinds.service import ServiceKind, sockets_of
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.services.units.resources.stacks import Stack
from polity_cli.services.units.resources.states import is_running
from polity_cli.services.units.resources.stop_steps import StopSteps
from polity_cli.system import systemd
from polity_cli.system.systemd import State, is_down

_KNOWN_COMMANDS = "`run --name NAME`, `start NAME` or `docker compose -p NAME up`"


class ContainerKind(ServiceKind):
    """A service that runs a container. If the container cannot be identified, only the service rules apply.

    An engine that is itself a resource is not queried during a stop, because its own stop proves that all
    containers are gone.
    """

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._watch = ContainerWatch()
        self._throttle = Throttle()

    def _workload(self, state: State) -> Container | Stack | None:
        return Container.of(state)

    def _is_engine_a_resource(self, definition: Definition, state: State) -> bool:
        return DOCKER in definition.units and DOCKER in self.needed_by_supervisor(state)

    # Admission and inspection

    @override
    def check_against_group(self, definition: Definition, state: State) -> None:
        if not self._is_engine_a_resource(definition, state):
            return
        hint = f"list the mounts first, then {DOCKER}, and then {self.name}"
        if definition.units.index(self.name) < definition.units.index(DOCKER):
            raise BadInput(f"{self.name} cannot start before {DOCKER}", hint=hint)
        if DOCKER in definition.before_mounts:
            raise BadInput(f"{DOCKER} could run containers without {definition.mounts[-1]}", hint=hint)

    @override
    def auto_start_problems(self, definition: Definition, state: State) -> Iterator[ServiceProblem]:
        container = Container.of(state)
        if container is None or self._is_engine_a_resource(definition, state):
            return
        if revival := container.revival(state):
            yield ServiceProblem(Effect.UNGUARDED, *revival)

    @override
    def monitoring_gaps(self, definition: Definition, state: State) -> Iterator[ServiceProblem]:
        if self._workload(state) is None and STARTS_CONTAINER.search(state["ExecStart"]):
            hint = f"change {self.name} to call {_KNOWN_COMMANDS} as root, without a variable in NAME"
            yield ServiceProblem(Effect.DOUBTFUL, f"polity cannot check the container of {self.name}", hint)

    @override
    def caveats(self, definition: Definition, state: State) -> Iterator[str]:
        if self._workload(state) is None:
            yield (
                f"polity cannot check the container of {self.name}, and relies on its ExecStop=. It can "
                f"only check containers that root starts with {_KNOWN_COMMANDS}"
            )
        yield from super().caveats(definition, state)

    @override
    def _can_be_undone(self, state: State) -> bool:
        return self._workload(state) is not None or super()._can_be_undone(state)

    @override
    def needs_fence(self, state: State) -> bool:
        # The engine's name alone may be part of another program's name, such as docker-exporter.
        starts_container = self._workload(state) is not None or STARTS_CONTAINER.search(state["ExecStart"])
        return bool(starts_container) or super().needs_fence(state)

    @override
    def may_outlive_processes(self, state: State) -> bool:
        return True

    # Files

    @override
    def needed_by_supervisor(self, state: State) -> list[str]:
        workload = self._workload(state)
        return [DOCKER] if workload and workload.engine.endswith("docker") else []

    # While running

    @override
    def observe(self, resources: ResourceContext, state: State) -> ResourceObservation:
        observation = super().observe(resources, state)
        if self._is_engine_down(resources, state):
            return observation
        container_observation = self._observe_workload(state)
        return observation if observation.lost and not container_observation.lost else container_observation

    def _observe_workload(self, state: State) -> ResourceObservation:
        container_state = self._watch.observe(state)
        if container_state is ContainerState.ENDED:
            return ResourceObservation(lost=f"the container of {self.name} has ended")
        if container_state is ContainerState.UNKNOWN:
            return ResourceObservation(
                doubt=f"the container engine did not report whether the container of {self.name} is running"
            )
        return ResourceObservation()

    def _is_engine_down(self, resources: ResourceContext, state: State) -> bool:
        """Return whether a client would wait at the socket for a daemon that only polity can start."""
        return self._is_engine_a_resource(resources.definition, state) and not is_running(
            resources.states[DOCKER]
        )

    @override
    def _stop_external_leftovers(self, state: State) -> None:
        workload = self._workload(state)
        if workload and workload.presence():
            workload.end(kills=False)

    # Stopping

    @override
    def presence(self, resources: ResourceContext, state: State, *, is_thorough: bool) -> str:
        if remaining := super().presence(resources, state, is_thorough=is_thorough):
            return remaining
        workload = self._workload(state)
        if workload is None or self._is_engine_a_resource(resources.definition, state):
            return ""
        return self._throttle.presence(workload.presence, is_thorough=is_thorough)

    @override
    def _force(self, resources: ResourceContext, state: State, steps: StopSteps) -> None:
        workload = self._workload(state)
        if self._is_engine_down(resources, state):
            _close_sockets(resources.states[DOCKER], steps)
        elif workload and not self._is_engine_a_resource(resources.definition, state):
            if steps.must_kill(self.name):
                steps.killed.add(self.name)
                steps.attempt(self.name, "engine kill", partial(workload.end, kills=True))
            elif is_down(state):
                steps.attempt(self.name, "engine stop", partial(workload.end, kills=False))
        super()._force(resources, state, steps)


def _close_sockets(engine: State, steps: StopSteps) -> None:
    """Stop the engine's sockets, so that stop commands that wait for the dead daemon fail immediately."""
    stop = partial(systemd.systemctl, "stop", "--no-block", "--job-mode=ignore-dependencies", "--")
    for socket in sockets_of(engine):
        steps.attempt(socket, "stop now", partial(stop, socket))

"""Manages a unit that runs a Docker Compose stack."""

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import override

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import BadInput, Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources.compose_command import ComposeCommand
from polity_cli.services.units.resources.compose_config import ComposeConfig
from polity_cli.services.units.resources.containers import AUTO_RESTART_POLICIES
from polity_cli.services.units.resources.engines import DOCKER
from polity_cli.services.units.resources.kinds.container import ContainerKind
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.services.units.resources.stack_watch import StackWatch
from polity_cli.services.units.resources.stacks import Stack, StackContainer
from polity_cli.services.units.resources.states import is_up
from polity_cli.system.systemd import State


class StackKind(ContainerKind):
    """A service whose containers are started by Docker Compose.

    It reports three kinds of finding. `problems` make `polity service add` refuse the unit. `monitoring_gaps`
    are containers that polity cannot monitor, and appear in the status. `caveats` are warnings that `add`
    prints.
    """

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._stack_watch = StackWatch()

    @override
    def _workload(self, state: State) -> Stack:
        command = ComposeCommand.of(state)
        if command is None:
            raise Unfit(f"{self.name} no longer starts a Compose stack")
        return Stack(command)

    # Admission and inspection

    @override
    def check_against_group(self, definition: Definition, state: State) -> None:
        """Raise BadInput if Docker could start the stack on a standby, or a running stack has failed."""
        super().check_against_group(definition, state)
        stack = self._workload(state)
        config = None if DOCKER in definition.units else ComposeConfig.of(stack.command)
        if config and config.with_restart_policy:
            problem = self._restart_policy_problem(stack, config.with_restart_policy)
            raise BadInput(problem.text, hint=problem.hint)
        if is_up(state):
            with suppress(Unfit):  # the supervisor reports an unresponsive engine
                self._check_running(stack, state)

    def _check_running(self, stack: Stack, state: State) -> None:
        if not stack.containers():
            raise BadInput(f"polity cannot find any container of {self.name}", hint=self._naming_hint)
        if lost := self._stack_watch.evaluate(stack, state).lost:
            raise BadInput(
                f"{lost}, which polity would treat as a failure",
                hint="start the container again, or take its service out of the stack",
            )

    @override
    def problems(self, states: Mapping[str, State]) -> Iterator[ServiceProblem]:
        yield from super().problems(states)
        if DOCKER in states:
            return
        stack = self._workload(states[self.name])
        with suppress(Unfit):  # the supervisor reports an unresponsive engine
            auto_restarting = [
                container
                for container in stack.containers()
                if re.fullmatch(AUTO_RESTART_POLICIES, container.restart_policy)
            ]
            if auto_restarting:
                yield self._restart_policy_problem(
                    stack, {container.service for container in auto_restarting}, auto_restarting
                )

    @override
    def monitoring_gaps(self, definition: Definition, state: State) -> Iterator[ServiceProblem]:
        if DOCKER in definition.units:
            return
        stack = self._workload(state)
        with suppress(Unfit):  # the supervisor reports an unresponsive engine
            stack.containers()
        if stack.uncertain:
            names = ", ".join(stack.uncertain)
            text = (
                f"polity cannot determine whether {self.name} starts {names}, and does not monitor those "
                "containers"
            )
            hint = f"make `{shlex.join(stack.command.args)} config` work on this node, or {self._naming_hint}"
            yield ServiceProblem(Effect.DOUBTFUL, text, hint)

    def _restart_policy_problem(
        self, stack: Stack, services: Iterable[str], containers: Iterable[StackContainer] = ()
    ) -> ServiceProblem:
        text = f"the stack of {self.name} has a restart policy, so Docker may start it on a standby"
        hint = (
            f'set `restart: "no"` for {", ".join(sorted(services))} in the Compose file of '
            f"{stack.command.project_folder}"
        )
        if names := [container.name for container in containers]:
            hint += f", and run `{shlex.join([stack.engine, 'update', '--restart=no', *names])}`"
        return ServiceProblem(Effect.UNGUARDED, text, hint)

    @property
    def _naming_hint(self) -> str:
        return f"add `-p NAME` with the current project name to every Compose command in {self.name}"

    @override
    def caveats(self, definition: Definition, state: State) -> Iterator[str]:
        for problem in self.monitoring_gaps(definition, state):
            yield problem.text
        yield from super().caveats(definition, state)

    @override
    def _has_lost_its_daemon(self, state: State) -> bool:
        """Return False, because `up -d` leaves no process in the unit, whatever its type."""
        return False

    # While running

    @override
    def _observe_workload(self, state: State) -> ResourceObservation:
        return self._stack_watch.observe(self._workload(state), state)

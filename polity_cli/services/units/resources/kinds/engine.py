"""Manages the Docker daemon as a resource. It has stopped only when all its containers have stopped too."""

import signal
from collections.abc import Iterator
from typing import override

from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources import engines
from polity_cli.services.units.resources.kinds.interface import ResourceContext
from polity_cli.services.units.resources.kinds.service import ServiceKind
from polity_cli.services.units.resources.stop_steps import LONGEST_RETRY_S, StopSteps
from polity_cli.system import processes
from polity_cli.system.clock import monotonic
from polity_cli.system.systemd import State, is_down


class EngineKind(ServiceKind):
    """The unit docker.service, when it is listed as a resource."""

    # systemd would first stop the units that require Docker, whose stop commands wait for the dead daemon.
    restart_options = ("--job-mode=ignore-dependencies",)

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._throttle = engines.Throttle()

    @override
    def caveats(self, definition: Definition, state: State) -> Iterator[str]:
        yield (
            f"because polity manages {self.name}, no Docker container can run on a standby, not even those "
            "of other units"
        )
        yield from super().caveats(definition, state)

    @override
    def needs_fence(self, state: State) -> bool:
        return True

    @override
    def may_outlive_processes(self, state: State) -> bool:
        return True

    @override
    def presence(self, resources: ResourceContext, state: State, *, is_thorough: bool) -> str:
        if remaining := super().presence(resources, state, is_thorough=is_thorough):
            return remaining
        return self._throttle.presence(self._describe_remaining_containers, is_thorough=is_thorough)

    def _describe_remaining_containers(self) -> str:
        remaining = engines.docker_processes()
        return f"the containers of {self.name} have left {processes.describe(remaining)}" if remaining else ""

    @override
    def _force(self, resources: ResourceContext, state: State, steps: StopSteps) -> None:
        """Stop the containers that have outlived the daemon, after a crash or because of live-restore."""
        super()._force(resources, state, steps)
        if not (is_down(state) or steps.must_kill(self.name)):
            return
        remaining = engines.docker_processes()
        key = f"containers of {self.name}"
        if key not in steps.sigterm_sent_s:
            steps.sigterm_sent_s[key] = monotonic()
            processes.signal_all(remaining, signal.SIGTERM)
        if remaining and (
            steps.must_kill(self.name) or monotonic() > steps.sigterm_sent_s[key] + LONGEST_RETRY_S
        ):
            steps.killed.add(self.name)
            processes.signal_all(remaining, signal.SIGKILL)

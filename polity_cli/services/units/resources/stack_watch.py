"""Distinguishes a crashed container in a Compose stack from a finished job. systemd notices neither."""

from collections.abc import Sequence
from math import inf

from polity_cli.errors import Unfit
from polity_cli.services.units.resources.containers import is_unchanged, start_time
from polity_cli.services.units.resources.engines import Throttle
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.services.units.resources.stacks import LABEL, Stack, StackContainer
from polity_cli.services.units.resources.states import is_up, time_of
from polity_cli.system.clock import monotonic, time
from polity_cli.system.systemd import State, SubState

JOB_LABEL = "polity.job"
_REPLACEMENT_S = 5.0
"""How long a container may be down, for example while an operator's `compose up` replaces it."""


class StackWatch:
    """Watches a stack. It queries the engine only after a container on this machine has started or exited."""

    def __init__(self) -> None:
        self._throttle = Throttle()
        self._reset()

    def _reset(self) -> None:
        self._invocation = ""
        self._latest = ResourceObservation()
        self._lost_since_s = inf
        self._expected: set[str] = set()
        """The services that were seen running, and have not finished as jobs."""
        self._finished: set[tuple[str, float]] = set()
        """The name and start time of each container that has finished its job."""
        self._processes: dict[int, str] = {}
        """The start time of each container's main process."""
        self._throttle.expire()

    def observe(self, stack: Stack, state: State) -> ResourceObservation:
        """Return an observation of the unit's containers. Raises Unfit."""
        if not is_up(state):  # also during a reload, which may change the set of services
            self._reset()
            return ResourceObservation()
        if state["InvocationID"] != self._invocation:
            self._reset()
            self._invocation = state["InvocationID"]
        if self._throttle.is_due() or not self._are_all_alive():
            self._latest = self._query_engine(stack, state)
        if not self._latest.lost:
            self._lost_since_s = inf
            return self._latest
        self._lost_since_s = min(self._lost_since_s, monotonic())
        if monotonic() >= self._lost_since_s + _REPLACEMENT_S and is_unchanged(state):
            return self._latest
        return ResourceObservation(doubt=self._latest.lost)

    def _are_all_alive(self) -> bool:
        return all(started and start_time(pid) == started for pid, started in self._processes.items())

    def _query_engine(self, stack: Stack, state: State) -> ResourceObservation:
        self._throttle.expire()
        try:
            observation = self.evaluate(stack, state)
        except Unfit as error:
            is_still_healthy = (
                self._latest == ResourceObservation() and self._processes and self._are_all_alive()
            )
            return ResourceObservation() if is_still_healthy else ResourceObservation(doubt=str(error))
        if not observation.lost:
            self._throttle.note_answer()
        return observation

    def evaluate(self, stack: Stack, state: State) -> ResourceObservation:
        """Query the engine about a unit that is up, and return the resulting observation. Raises Unfit."""
        unit = state["Id"]
        containers = stack.containers()
        running = [container for container in containers if container.status == "running"]
        self._processes = {container.pid: start_time(container.pid) for container in running}
        self._expected.update(container.service for container in running)
        if removed := self._expected - {container.service for container in containers}:
            return ResourceObservation(lost=f"the container for {min(removed)} of {unit} was removed")
        if not containers:
            return ResourceObservation(doubt=f"polity cannot find any container of {unit}")
        doubt = ""
        for container in containers:
            if container in running or not self._belongs_to_current_start(container, state):
                continue
            subject = f"the container {container.name} of {unit}"
            if container.status in ("created", "paused"):
                doubt = f"{subject} is {container.status}, and does not run"
            elif self._has_finished(stack, container, containers):
                self._expected.discard(container.service)
            else:
                return ResourceObservation(lost=f"{subject} has ended with status {container.exit_code}")
        if running or doubt or _has_waited_for_all(stack, state):
            return ResourceObservation(doubt=doubt)
        idle = f"no container of {unit} runs"
        return (
            ResourceObservation(lost=idle)
            if state["SubState"] == SubState.EXITED
            else ResourceObservation(doubt=idle)
        )

    def _belongs_to_current_start(self, container: StackContainer, state: State) -> bool:
        """Return False for leftovers of earlier starts, such as a service since removed from the file."""
        if container.service in self._expected or not container.is_down:
            return True
        if container.status == "created":  # Compose has yet to start it, or has failed to
            return container.labels.get(JOB_LABEL, "").lower() != "true"
        unit_age_s = monotonic() - time_of(state, "InactiveExit")
        return 0 <= time() - container.started_s <= unit_age_s

    def _has_finished(
        self, stack: Stack, container: StackContainer, others: Sequence[StackContainer]
    ) -> bool:
        if container.exit_code or _is_server(container, others):
            return False
        run = (container.name, container.started_s)
        if run not in self._finished and stack.was_stopped(container):  # many servers exit with 0 on TERM
            return False
        self._finished.add(run)
        return True


def _has_waited_for_all(stack: Stack, state: State) -> bool:
    """Return whether the unit has run a stack of jobs to completion."""
    return state["SubState"] == SubState.EXITED and not stack.command.detaches


def _is_server(container: StackContainer, others: Sequence[StackContainer]) -> bool:
    """Return whether the Compose file shows that a container is meant to keep running."""
    if JOB_LABEL in container.labels:
        return container.labels[JOB_LABEL].lower() != "true"
    dependencies = "".join(f",{other.labels.get(f'{LABEL}depends_on', '')}" for other in others)
    if f",{container.service}:service_completed_successfully" in dependencies:
        return False
    if f",{container.service}:service_healthy" in dependencies:
        return True
    return container.publishes_ports or container.restart_policy in ("always", "unless-stopped")

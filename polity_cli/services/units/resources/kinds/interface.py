"""Defines the interface of a kind of resource, from the checks in `polity service add` to a verified stop."""

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator, Mapping
from typing import Protocol

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources.mounts import Mount
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.services.units.resources.stop_steps import StopSteps
from polity_cli.system import systemd
from polity_cli.system.shell import shell_word
from polity_cli.system.systemd import ActiveState, LoadState, State, is_down


class ResourceContext(Protocol):
    """The part of `Resources` that a `ResourceKind` may use."""

    definition: Definition
    states: dict[str, State]
    mounted_s: float

    def presence(self, name: str, state: State) -> str: ...

    def processes_of(self, name: str) -> set[int]: ...

    def kill(self, names: Collection[str]) -> set[str]: ...

    def mount(self, name: str) -> Mount: ...


class ResourceKind(ABC):
    """The rules for the unit `name`. Each method that looks at the machine may raise Unfit or OSError.

    The supervisor keeps the object for a term, so it may remember what it has seen.
    """

    missing_unit_hint: str
    missing_file_hint: str
    """What to do if `needed_file` does not exist."""
    restart_options: tuple[str, ...] = ()
    """Extra options for `systemctl restart` after a crash."""

    def __init__(self, name: str) -> None:
        self.name = name

    # Admission and inspection

    @abstractmethod
    def check(self, state: State, state_dir: str) -> None:
        """Raise BadInput if `add` must refuse the unit. Later inspections do not repeat this check."""

    def check_against_group(self, definition: Definition, state: State) -> None:
        """Like `check`, but for conditions that depend on the other resources. It runs after `problems`."""
        return

    def unit_file_problem(self, state: State) -> ServiceProblem | None:
        """Return a problem if systemd has no usable file for the unit. The other checks are then skipped."""
        quoted = shell_word(self.name)
        if state["LoadState"] == LoadState.NOT_FOUND or state["Transient"] == "yes":
            return ServiceProblem(Effect.UNFIT, f"there is no unit file {self.name}", self.missing_unit_hint)
        if state["LoadState"] == LoadState.MASKED:
            return ServiceProblem(Effect.UNFIT, f"{self.name} is masked", f"run `systemctl unmask {quoted}`")
        if state["LoadState"] != LoadState.LOADED:
            return ServiceProblem(
                Effect.UNFIT, f"systemd cannot load {self.name}", f"`systemctl status {quoted}` shows why"
            )
        return None

    @abstractmethod
    def problems(self, states: Mapping[str, State]) -> Iterator[ServiceProblem]:
        """Yield the problems that polity's drop-ins cannot fix. `states` contains all listed units."""

    def monitoring_gaps(self, definition: Definition, state: State) -> Iterator[ServiceProblem]:
        """Yield what polity cannot monitor. This appears in the status, whereas `add` prints `caveats`."""
        yield from ()

    def auto_start_problems(self, definition: Definition, state: State) -> Iterator[ServiceProblem]:
        """Yield anything that could start the resource without systemd.

        A plain service only gets a warning.
        """
        yield from ()

    @abstractmethod
    def needed_file(self, state: State) -> str:
        """Return the path that a start needs, or "" if the start itself may provide it."""

    def caveats(self, definition: Definition, state: State) -> Iterator[str]:
        """Yield warnings about what polity cannot guarantee for the unit."""
        is_danger = definition.fence is None and self.needs_fence(state)  # see `dropins/dangers.py`
        if not (is_danger or definition.fences(self.name)) and self.may_outlive_processes(state):
            yield (
                f"killing the processes of {self.name} may not be enough to stop it. If this node is "
                "partitioned and cannot stop it in time, it will be active on two nodes. Use --fence "
                "watchdog or --fence manual to prevent that"
            )

    def needs_fence(self, state: State) -> bool:
        """Return whether the resource is known to outlive its processes, unlike `may_outlive_processes`."""
        return False

    def is_never_undone(self, state: State) -> bool:
        """Return whether nothing would stop what the unit starts outside its own processes."""
        return False

    @abstractmethod
    def may_outlive_processes(self, state: State) -> bool:
        """Return whether the resource may remain active after the unit's processes are killed."""

    @abstractmethod
    def stays_active_if_omitted(self, state: State) -> bool:
        """Return whether a node whose definition omits the unit would leave the resource active."""

    # Files

    @abstractmethod
    def drop_in(self, service: ManagedService, definition: Definition, state: State) -> str:
        """Return the rest of the unit's drop-in, after the conditions in its section [Unit]."""

    def other_drop_ins(self, service: ManagedService, state: State) -> dict[str, str]:
        """Return additional drop-ins, by their paths within a unit directory.

        Each must mention the permit.
        """
        return {}

    @abstractmethod
    def companions(self, state: State) -> list[str]:
        """Return the units that need the permit of this resource too."""

    def needed_by_supervisor(self, state: State) -> list[str]:
        """Return the units that the supervisor needs in order to verify that this one has stopped."""
        return []

    # While running

    @abstractmethod
    def prepare_start(self, resources: ResourceContext) -> None:
        """Do what must come before systemd starts the unit."""

    @abstractmethod
    def observe(self, resources: ResourceContext, state: State) -> ResourceObservation:
        """Return what systemd's state does not show, and record what the stop must check."""

    def stop_crash_leftovers(self, resources: ResourceContext, state: State) -> bool:
        """Stop whatever a crash has left behind. Return whether the unit can start again."""
        return True

    # Stopping

    @abstractmethod
    def presence(self, resources: ResourceContext, state: State, *, is_thorough: bool) -> str:
        """Return evidence that the resource is still active. Returning "" allows another node to start it."""

    @abstractmethod
    def remove(self, resources: ResourceContext, state: State, steps: StopSteps) -> str:
        """Take the next step to stop the resource. Return a description of what is still active."""

    def is_stopping(self, state: State) -> bool:
        """Return whether systemd is stopping the unit, or has queued a job for it."""
        is_queued = bool(state["Job"]) and not is_down(state)
        return is_queued or state["ActiveState"] == ActiveState.DEACTIVATING


def activity(name: str, state: State) -> str:
    """Return a message with the unit's ActiveState, or "" if it is down."""
    return "" if is_down(state) else f"{name} is {state['ActiveState']}"


def related(state: State, *relations: str) -> list[str]:
    return sorted({*systemd.names_in(state[relation]) for relation in relations})

"""Tracks the local resources of a service: its virtual IPs, its listed units and their followers.

A *follower* moves with a listed unit: a socket, a part (`parts.py`), or a unit with BindsTo=. Any call to
`systemctl` may hang while systemd is busy, so the thread that enforces the deadlines must not use the methods
that make such calls.
"""

import os
import signal
from collections.abc import Collection
from contextlib import suppress
from math import inf

from polity_cli.errors import Unfit
from polity_cli.services.units.definition import Definition, is_mount
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources import cgroup, login_sessions, parts, starters, stop_commands
from polity_cli.services.units.resources.address_keeper import AddressKeeper
from polity_cli.services.units.resources.addresses import addresses_of
from polity_cli.services.units.resources.kinds.interface import ResourceKind, related
from polity_cli.services.units.resources.kinds.registry import kind_of
from polity_cli.services.units.resources.kinds.service import sockets_of
from polity_cli.services.units.resources.mounts import Mount
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.system import files, processes, systemd
from polity_cli.system.systemd import ActiveState, State

_PROPERTIES = (
    "WorkingDirectory",
    "EnvironmentFiles",
    *("Restart", "RuntimeMaxUSec"),
    *("ActiveState", "SubState", "Job", "MainPID", "ControlGroup", "NRestarts", "FragmentPath", "Where"),
    *("BoundBy", "TriggeredBy", "Wants", "ActiveEnterTimestampMonotonic", "ConditionTimestampMonotonic"),
    *("ExecStartPre", "ExecStartPost", "ExecMainStartTimestampMonotonic", "InvocationID", "ConditionResult"),
    *("ExecStart", "User", "Environment", "InactiveEnterTimestampMonotonic", *stop_commands.PROPERTIES),
    *parts.PROPERTIES,
    *starters.PROPERTIES,
    *login_sessions.PROPERTIES,
)


class Unchecked(str):
    """The message about a resource that is assumed to be active because its check failed."""


class Resources:
    """Reads the state of one service's resources, and remembers what a stop will have to check."""

    def __init__(self, service: ManagedService, definition: Definition) -> None:
        self.service = service
        self.definition = definition
        self.addresses = addresses_of(definition.addresses, definition.interfaces)
        self.address_keeper = AddressKeeper(self.addresses)
        self.states: dict[str, State] = {}
        """The unit states from the latest poll."""
        self.stages: list[list[str]] = [[unit] for unit in definition.units]
        """One list for each listed unit, containing that unit and then its followers."""
        self.mounted_s = -inf
        """When a stop last found a listed disk still mounted, by `boottime_s`."""
        self._cgroups: dict[str, str] = {}
        self._mounts: dict[str, Mount] = {}
        self._kinds: dict[tuple[str, type[ResourceKind]], ResourceKind] = {}

    @property
    def names(self) -> list[str]:
        return [*stage for stage in self.stages]

    def look(self) -> dict[str, State]:
        """Return the state of each unit, including newly discovered followers. Raises Unfit."""
        while names := self.names:
            states = dict(zip(names, systemd.show(names, _PROPERTIES), strict=True))
            self.states = states
            self._cgroups = self._cgroups | _control_groups(states)  # another thread may read the old one
            for state in states.values():
                login_sessions.claim(state)
            self.stages = self._find_stages(states)
            if self.names == names:
                return states
        return {}

    def _find_stages(self, states: dict[str, State]) -> list[list[str]]:
        """Return the stages. A follower of two listed units joins the later one, to stop before both."""
        stages: list[list[str]] = []
        seen = set(self.definition.units)
        for unit in reversed(self.definition.units):
            stage = [unit]
            for name in stage:  # the list grows, because a follower may have followers
                if name in states:
                    followers = {*sockets_of(states[name]), *systemd.names_in(states[name]["BoundBy"])}
                    if name == unit:
                        followers.update(parts.parts_of(states[name]))
                    stage += sorted(followers - seen)
                    seen |= followers
            stages.insert(0, stage)
        return stages

    def kind(self, name: str, state: State) -> ResourceKind:
        """Return the unit's `ResourceKind`, which is cached for the term unless an edit changes the kind."""
        kind = kind_of(name, state)
        return self._kinds.setdefault((name, type(kind)), kind)

    def mount(self, name: str) -> Mount:
        """Return a unit's mount.

        If several mounts share a device, only the first one checks the device itself. Raises Unfit, OSError.
        """
        if name not in self._mounts:
            state = self.states[name]
            mount = Mount.of(name) if state["FragmentPath"] else Mount(state["Where"])
            earlier = filter(is_mount, self.names[: self.names.index(name)])
            is_first = not any(self.mount(other).shares_device_with(mount) for other in earlier)
            self._mounts[name] = mount if is_first else Mount(mount.point)
        return self._mounts[name]

    def begin_term(self) -> None:
        """Clear the cached observations.

        Call this only before a term, because a stop needs them to check what was active.
        """
        self._mounts = {}
        self._kinds = {}

    def observe(self, name: str, state: State) -> ResourceObservation:
        """Return what systemd's state does not show about a unit, and record what its stop must check."""
        return self.kind(name, state).observe(self, state)

    def prepare_start(self, name: str) -> None:
        """Before a unit starts, record what its stop will have to check. Raises Unfit, OSError."""
        self.kind(name, self.states[name]).prepare_start(self)

    def start_args(self, name: str, args: tuple[str, ...]) -> tuple[str, ...]:
        """Return the `systemctl` arguments `args`, plus any options that the unit's kind needs."""
        if args != ("restart",):
            return args
        return *args, *self.kind(name, self.states[name]).restart_options

    def stop_crash_leftovers(self, name: str, state: State) -> bool:
        """Stop whatever a crashed unit has left behind. Return whether it can start again. Raises Unfit."""
        return self.kind(name, state).stop_crash_leftovers(self, state)

    def has_hidden_files(self, service: str, mount: str) -> bool:
        """Return whether a service uses a file or folder that the mount now hides. Raises Unfit, OSError."""
        main_pid = int(self.states[service]["MainPID"] or 0)
        return self.mount(mount).hides_files_of({main_pid, *self.processes_of(service)} - {0})

    def presence(self, name: str, state: State, *, is_thorough: bool = True) -> str:
        """Return evidence that a unit is still active, or "" if there is none.

        A failed check counts as evidence.
        """
        try:
            return self.kind(name, state).presence(self, state, is_thorough=is_thorough)
        except (Unfit, OSError) as error:
            return Unchecked(f"cannot check {name}: {error}")

    def processes_of(self, name: str) -> set[int]:
        """Return the processes in a unit's control group and in its login sessions. Raises OSError."""
        pids = cgroup.processes_in([self._cgroups[name]] if name in self._cgroups else [])
        if state := self.states.get(name):
            pids |= login_sessions.processes_of(state)
        return pids

    def kill(self, names: Collection[str] = ()) -> set[str]:
        """Kill the processes of services, except for stop commands. Return the services that had any.

        Without `names`, this spares the services that a mount may still need.
        """
        names = names or {*self.names, *self._cgroups} - set(self.definition.before_mounts)
        killed = set()
        for name in names:
            state = self.states.get(name, {})
            if state and login_sessions.kill(state):
                killed.add(name)
            if name in self._cgroups and cgroup.kill([self._cgroups[name]]):
                killed.add(name)
            # A main process may have moved to any other control group.
            if main_pid := int(state.get("MainPID") or 0):
                processes.signal_all([main_pid], signal.SIGKILL)
                killed.add(name)
        return killed

    def set_turn(self, unit: str, *, may_start: bool) -> None:
        """Create or remove the turn file, which a listed unit needs as well as the permit. Raises OSError."""
        path = self.service.turn(self.definition.units.index(unit))
        if not may_start:
            with suppress(FileNotFoundError):
                os.unlink(path)
        elif not os.path.exists(path):
            files.replace(path, b"", 0o644)

    def write_kill_list(self) -> None:
        """Write the list of units that the supervisor's ExecStopPost= must kill. Raises OSError."""
        early = self.definition.before_mounts
        names = (name for name in self.names if not is_mount(name) and name not in early)
        files.replace(self.service.resources_file, "\n".join(names).encode(), 0o644)

    def reset_failed(self) -> None:
        """Reset failed units, so that a standby does not look unhealthy. The role's log keeps the failures.

        A bound job, such as one started by a timer, stays failed, because that log does not record its
        failure.
        """
        states = self.states
        own = set(self.definition.units)
        for state in states.values():
            own.update(related(state, *parts.STARTS))
        if failed := [
            name for name in own & states.keys() if states[name]["ActiveState"] == ActiveState.FAILED
        ]:
            with suppress(Unfit):
                systemd.systemctl("reset-failed", "--", *failed)


def _control_groups(states: dict[str, State]) -> dict[str, str]:
    """Return the control group of each unit that has one of its own, except for mounts."""
    groups = {name: state["ControlGroup"] for name, state in states.items() if not is_mount(name)}
    return {name: group for name, group in groups.items() if group not in ("", "/")}

"""The members of a tie on this machine: its addresses, its named units, and the units that follow those.

Sockets and units with BindsTo= follow a named unit. Each call of `systemctl` may hang while systemd is busy,
so the thread that keeps the deadlines uses none of the methods that make such calls.
"""

import os
import signal
from collections.abc import Collection
from contextlib import suppress
from time import monotonic
from typing import assert_never

from polity_cli.errors import Unfit
from polity_cli.system import files, processes, systemd
from polity_cli.system.systemd import State, is_down
from polity_cli.units.definition import Definition, UnitKind, is_mount, kind_of
from polity_cli.units.members import cgroup, stop_commands
from polity_cli.units.members.address_keeper import AddressKeeper
from polity_cli.units.members.addresses import addresses_of
from polity_cli.units.members.containers import Container, ContainerWatch, Sighting
from polity_cli.units.members.mounts import Mount
from polity_cli.units.members.sight import Sight
from polity_cli.units.members.states import is_dying, is_running, time_of
from polity_cli.units.tie import Tie

UNCHECKED = "cannot check"
"""The first words about a member that counts as present only because nothing answers."""
_REMAINS_S = 4.0
"""The time that the other processes of a crashed service get to end, before a restart kills them."""
_PROPERTIES = (
    *("ActiveState", "SubState", "Job", "MainPID", "ControlGroup", "NRestarts", "FragmentPath", "Where"),
    *("BoundBy", "TriggeredBy", "Wants", "ActiveEnterTimestampMonotonic", "ConditionTimestampMonotonic"),
    *("ExecStartPre", "ExecStartPost", "ExecMainStartTimestampMonotonic", "InvocationID", "ConditionResult"),
    *("ExecStart", "User", "Environment", "InactiveEnterTimestampMonotonic", *stop_commands.PROPERTIES),
)


class Members:
    def __init__(self, tie: Tie, definition: Definition) -> None:
        self.tie = tie
        self.definition = definition
        self.addresses = addresses_of(definition.addresses, definition.interfaces)
        self.address_keeper = AddressKeeper(self.addresses)
        self.states: dict[str, State] = {}
        """Of the latest look."""
        self.stages: list[list[str]] = [[unit] for unit in definition.units]
        """Each named unit, and then its followers."""
        self._cgroups: dict[str, str] = {}
        self._mounts: dict[str, Mount] = {}
        self._containers = ContainerWatch()

    @property
    def names(self) -> list[str]:
        return [name for stage in self.stages for name in stage]

    def look(self) -> dict[str, State]:
        """Return the state of each unit, also of followers that were unknown so far. Raises Unfit."""
        while names := self.names:
            states = dict(zip(names, systemd.show(names, _PROPERTIES), strict=True))
            self.states = states
            self._cgroups = self._cgroups | _control_groups(states)  # another thread may read the old one
            self.stages = self._find_stages(states)
            if self.names == names:
                return states
        return {}

    def _find_stages(self, states: dict[str, State]) -> list[list[str]]:
        """Return the stages. A follower of two named units joins the later one, to stop before both."""
        stages: list[list[str]] = []
        seen = set(self.definition.units)
        for unit in reversed(self.definition.units):
            stage = [unit]
            for name in stage:  # the list grows, because a follower may have followers
                if name in states:
                    followers = {*sockets_of(states[name]), *systemd.names_in(states[name]["BoundBy"])}
                    stage += sorted(followers - seen)
                    seen |= followers
            stages.insert(0, stage)
        return stages

    def mount(self, name: str) -> Mount:
        """Return a unit's mount. Only the first mount of a device answers for it. Raises Unfit, OSError."""
        if name not in self._mounts:
            state = self.states[name]
            mount = Mount.of(name) if state["FragmentPath"] else Mount(state["Where"])
            earlier = filter(is_mount, self.names[: self.names.index(name)])
            is_first = not any(self.mount(other).shares_device_with(mount) for other in earlier)
            self._mounts[name] = mount if is_first else Mount(mount.point)
        return self._mounts[name]

    def begin_term(self) -> None:
        """Forget the mounts and containers. Call this only before a term: a stop must check what was here."""
        self._mounts = {}
        self._containers = ContainerWatch()

    def sight(self, name: str, state: State) -> Sight:
        """Return what systemd's state does not tell of a unit, and note what its stop must check."""
        if is_mount(name):
            if not is_down(state):
                with suppress(Unfit, OSError):
                    self.mount(name).note_presence()
            return Sight()
        sighting = self._containers.sight(state)
        if sighting is Sighting.ENDED:
            return Sight(lost=f"the container of {name} has ended")
        if name in self.definition.units and has_lost_its_daemon(state):
            return Sight(lost=f"{name} has no process left")
        if sighting is Sighting.UNKNOWN:
            return Sight(doubt=f"the engine does not tell whether the container of {name} runs")
        return Sight()

    def prepare_start(self, name: str) -> None:
        """Note what the stop of a unit must check, before its start. Raises Unfit, OSError."""
        if is_mount(name):
            self.mount(name)

    def end_remains(self, name: str, state: State) -> bool:
        """End what a crashed unit has left. Returns whether it can start again. Raises Unfit."""
        if is_running(state):  # the restart runs its stop commands
            return True
        if is_dying(state) or self.processes_of(name):
            waited_s = monotonic() - time_of(state, "ActiveExit")
            if waited_s > _REMAINS_S:
                self.kill([name])
            # Like systemd's own restart, this does not wait for ever for a process that survives KILL.
            return waited_s > 2 * _REMAINS_S and not is_dying(state)
        container = Container.of(state)
        if container is not None and container.presence():
            container.end(kills=False)
        return True

    def has_hidden_files(self, service: str, mount: str) -> bool:
        """Return whether a service uses a file or folder that the mount now hides. Raises Unfit, OSError."""
        main_pid = int(self.states[service]["MainPID"] or 0)
        return self.mount(mount).hides_files_of({main_pid, *self.processes_of(service)} - {0})

    def presence(self, name: str, state: State, *, is_thorough: bool = True) -> str:
        """Return what shows that a unit is still here; "" if nothing does. Silence counts as here."""
        try:
            match kind_of(name):
                case UnitKind.MOUNT:
                    return self.mount(name).presence(is_thorough=is_thorough) or _activity(name, state)
                case UnitKind.SERVICE:
                    return _activity(name, state) or self._remains_of_service(name, state)
                case unknown:
                    assert_never(unknown)
        except (Unfit, OSError) as error:
            return f"{UNCHECKED} {name}: {error}"

    def _remains_of_service(self, name: str, state: State) -> str:
        if left := self.processes_of(name):
            return f"{name} has left {processes.describe(left)}"
        container = Container.of(state)
        return container.presence() if container else ""

    def processes_of(self, name: str) -> set[int]:
        return cgroup.processes_in([self._cgroups[name]] if name in self._cgroups else [])

    def kill(self, names: Collection[str] = ()) -> set[str]:
        """Kill the processes of services, but no stop command. Returns the services that had any.

        Without `names`, this spares the services that a mount may still need.
        """
        names = names or {*self.names, *self._cgroups} - set(self.definition.before_mounts)
        killed = set()
        for name in names:
            if name in self._cgroups and cgroup.kill([self._cgroups[name]]):
                killed.add(name)
            # PAMName= moves a main process to the control group of a session.
            if main_pid := int(self.states.get(name, {}).get("MainPID") or 0):
                processes.signal_all([main_pid], signal.SIGKILL)
                killed.add(name)
        return killed

    def set_turn(self, unit: str, *, may_start: bool) -> None:
        """Create or remove the file that a named unit needs beside the permit. Raises OSError."""
        path = self.tie.turn(self.definition.units.index(unit))
        if not may_start:
            with suppress(FileNotFoundError):
                os.unlink(path)
        elif not os.path.exists(path):
            files.replace(path, b"", 0o644)

    def list_for_last_resort(self) -> None:
        """Tell the supervisor's ExecStopPost= which units to end. Raises OSError."""
        early = self.definition.before_mounts
        names = (name for name in self.names if not is_mount(name) and name not in early)
        files.replace(self.tie.members_file, "\n".join(names).encode(), 0o644)

    def reset_failed(self) -> None:
        """Clear the failures that the role's log has, because a standby that shows them would seem sick.

        A bound job, as of a timer, keeps its failure, which that log lacks.
        """
        states = self.states
        own = set(self.definition.units)
        for state in states.values():
            own.update(systemd.names_in(state["Wants"]))
        if failed := [name for name in own & states.keys() if states[name]["ActiveState"] == "failed"]:
            with suppress(Unfit):
                systemd.systemctl("reset-failed", "--", *failed)


def _activity(name: str, state: State) -> str:
    """Return what systemd says of a unit that is not down, or ""."""
    return "" if is_down(state) else f"{name} is {state['ActiveState']}"


def _control_groups(states: dict[str, State]) -> dict[str, str]:
    """Return the control group of each unit that has one of its own, except for mounts."""
    groups = {name: state["ControlGroup"] for name, state in states.items() if not is_mount(name)}
    return {name: group for name, group in groups.items() if group not in ("", "/")}


def sockets_of(state: State) -> list[str]:
    return sorted(name for name in systemd.names_in(state["TriggeredBy"]) if name.endswith(".socket"))


def has_lost_its_daemon(state: State) -> bool:
    """Return whether only RemainAfterExit=, which most SysV scripts get, keeps a daemon's unit active."""
    has_exited = state["Type"] != "oneshot" and state["SubState"] == "exited"
    return has_exited and not cgroup.processes_in({state["ControlGroup"]} - {""})

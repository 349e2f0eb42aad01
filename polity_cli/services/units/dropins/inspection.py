"""Checks the local setup of a managed service, for `polity service add`, `polity doctor` and the supervisor.

It finds anything that would let a unit start without the role, or would prevent this node from taking over.
`neighbours.py` covers related units that are not part of the service.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import BadInput, Unfit
from polity_cli.services.units import pending_change
from polity_cli.services.units.definition import Definition, is_mount
from polity_cli.services.units.dropins.ordering import Ordering
from polity_cli.services.units.dropins.package_upgrades import upgrade_risks
from polity_cli.services.units.fences.registry import fence_of
from polity_cli.services.units.managed_service import ManagedService, unit_named
from polity_cli.services.units.resources import cgroup, login_sessions
from polity_cli.services.units.resources.kinds.interface import related
from polity_cli.services.units.resources.kinds.mount import DISK_WRITERS
from polity_cli.services.units.resources.kinds.registry import kind_of
from polity_cli.services.units.resources.parts import is_umbrella, loosely_bound, parts_of
from polity_cli.services.units.storage.registry import storage_of
from polity_cli.system import systemd
from polity_cli.system.shell import shell_word
from polity_cli.system.systemd import LoadState, ServiceType, State, UnitFileState
from polity_cli.system.unit_files import DROP_IN, read

_PROPERTIES = (
    *("WorkingDirectory", "EnvironmentFiles", "Job", "InactiveExitTimestampMonotonic"),
    *("LoadState", "ActiveState", "UnitFileState", "Transient", "Type", "RemainAfterExit", "ExecStart"),
    *("RefuseManualStart", "RefuseManualStop", "DropInPaths", "TriggeredBy", "BoundBy", "ConsistsOf"),
    *("Before", "SubState", "ControlGroup", "OnFailure", "User", "Environment", "ExecStop", "ExecStopPost"),
    *("Where", "FragmentPath", "SourcePath", "Requires", "Wants", "TimeoutStopUSec", "TimeoutUSec"),
    *("BindsTo", "RestartMaxDelayUSec", "RootDirectory", "RootImage", "ExecStartPre", "Conflicts"),
    *login_sessions.PROPERTIES,
)
_RESETS_CONDITIONS = re.compile(r"^\s*Condition\w+\s*=\s*$", re.MULTILINE)
"""An empty value of any condition removes all conditions, see systemd.unit(5)."""


def check_systemd(*, as_root: bool) -> None:
    """Raise Unfit unless this process can manage systemd units."""
    if not systemd.is_running() or cgroup.mount() is None:
        raise Unfit(
            "this machine is not running systemd",
            hint="have your service manager start `polity run ROLE --service --lease 10 -- COMMAND`",
        )
    if as_root and os.geteuid():
        raise Unfit("only root can change systemd's units", hint="run it with sudo")


def find(names: Sequence[str]) -> dict[str, State]:
    """Return the states of the units with these names or aliases, including missing units.

    Raises BadInput, Unfit.
    """
    states = look([unit_named(name) for name in names])
    states_by_name = {unit_named(state["Id"]): state for state in states.values()}
    if len(states_by_name) < len(names):
        raise BadInput("a unit is listed twice", hint="list each unit once, in start order")
    return states_by_name


def look(units: Sequence[str]) -> dict[str, State]:
    """Return the state of each unit. Raises Unfit."""
    return dict(zip(units, systemd.show(units, _PROPERTIES), strict=True))


def inspect(
    service: ManagedService, definition: Definition, states: Mapping[str, State]
) -> Iterator[ServiceProblem]:
    """Yield all problems with an existing service. Raises Unfit, OSError."""
    supervisor = shell_word(service.supervisor)
    repeat = f"repeat `polity service add`, with the options in `systemctl cat {supervisor}`"
    for unit in unguarded(service, states):
        yield ServiceProblem(
            Effect.UNGUARDED, f"{unit} can start even when this node does not hold the role", repeat
        )
    for unit in definition.units:
        if not os.path.exists(f"{systemd.FOLDER}/{unit}.d/{DROP_IN}"):
            yield ServiceProblem(
                Effect.DOUBTFUL,
                f"polity's drop-in for {unit} is missing from /etc, so the unit may be unprotected "
                "during a boot",
                repeat,
            )
    yield from resource_problems(definition, states)
    # `add` accepts a container's restart policy for an existing plain service, so this is no error either.
    if definition.is_plain:
        for unit, state in states.items():
            for problem in kind_of(unit, state).auto_start_problems(definition, state):
                yield problem._replace(effect=Effect.DOUBTFUL)
    for unit, state in states.items():
        yield from kind_of(unit, state).monitoring_gaps(definition, state)
    yield from _missing_files(definition, states)
    yield from upgrade_risks(states)
    yield from _problems_of_supervisor(service, definition)
    yield from fence_of(service, definition).problems()
    yield from _problems_of_storage(definition)
    yield from _failed_change(service)


def _failed_change(service: ManagedService) -> Iterator[ServiceProblem]:
    """Report a change that failed after `polity service add` had exited."""
    change = pending_change.read(service)
    if change is None or not change.failure or os.path.exists(f"/proc/{change.add_pid}"):
        return
    result = "failed" if change.command == service.command() else "was rolled back"
    hint = "run `polity service add --replace`, with a corrected definition or with the previous one"
    yield ServiceProblem(Effect.DOUBTFUL, f"the last change {result}: {change.failure}", hint)


def _problems_of_storage(definition: Definition) -> Iterator[ServiceProblem]:
    if definition.fence == Fence.DISK:
        yield from storage_of(definition).problems()
        return
    with suppress(Unfit, OSError):  # most disks do not support fencing
        storage = storage_of(definition)
        if definition.mounts and storage.is_fenced():
            text = (
                "the disk is still fenced by --fence disk, so it may reject writes from this node, which "
                "uses another fence"
            )
            hint = "run the same `polity service add` command on every node, while all nodes are up"
            yield ServiceProblem(Effect.DOUBTFUL, text, hint)


def unguarded(service: ManagedService, states: Mapping[str, State]) -> list[str]:
    """Return the resources and companions that systemd would start without the permit. Raises Unfit."""
    companions = [*kind_of(unit, state).companions(state) for unit, state in states.items()]
    units = {**states, **look(companions)}
    return [unit for unit, state in units.items() if _is_loaded(state) and not _is_guarded(service, state)]


def _is_loaded(state: State) -> bool:
    return state["LoadState"] == LoadState.LOADED


def _is_guarded(service: ManagedService, state: State) -> bool:
    for path in reversed(systemd.names_in(state["DropInPaths"])):
        text = read(path)
        if _RESETS_CONDITIONS.search(text):
            return False
        if service.condition in text:
            return True
    return False


def _problems_of_supervisor(service: ManagedService, definition: Definition) -> Iterator[ServiceProblem]:
    text = f"after a reboot, this node would not be a standby for {definition.text}"
    if not service.command():
        yield ServiceProblem(
            Effect.DOUBTFUL, f"{service.supervisor_file} is missing: {text}", "repeat `polity service add`"
        )
    elif systemd.show([service.supervisor], ["UnitFileState"])[0]["UnitFileState"] != UnitFileState.ENABLED:
        yield ServiceProblem(
            Effect.DOUBTFUL, text, f"run `systemctl enable {shell_word(service.supervisor)}`"
        )


def _missing_files(definition: Definition, states: Mapping[str, State]) -> Iterator[ServiceProblem]:
    """Yield a problem for each missing program or device, unless an earlier unit may provide it."""
    for unit, state in states.items():
        kind = kind_of(unit, state)
        path = kind.needed_file(state) if _is_loaded(state) else ""
        if path and not os.path.exists(path):
            yield ServiceProblem(
                Effect.DOUBTFUL, f"{unit} needs {path}, which is missing", kind.missing_file_hint
            )
        if definition.mounts or state["Type"] == ServiceType.ONESHOT:
            return


def resource_problems(definition: Definition, states: Mapping[str, State]) -> Iterator[ServiceProblem]:
    """Yield the problems that polity's drop-ins cannot fix, and that make `add` refuse a service.

    Raises Unfit, OSError.
    """
    for unit, state in states.items():
        kind = kind_of(unit, state)
        if problem := kind.unit_file_problem(state):
            yield problem
            continue
        yield from kind.problems(states)
        if not definition.is_plain:
            yield from kind.auto_start_problems(definition, state)
        yield from _later_drop_ins(state)
        yield from _unguarded_part_problems(definition, unit, states)
        yield from _missing_requirements(definition, unit, state)
        yield from _follower_session_problems(definition, state)


def _follower_session_problems(definition: Definition, state: State) -> Iterator[ServiceProblem]:
    """Yield a problem for each follower that leaves daemons in login sessions.

    Only the drop-in of a listed unit marks such sessions.
    """
    followers = {*related(state, "BoundBy"), *parts_of(state)} - set(definition.units)
    services = sorted(name for name in followers if name.endswith(".service"))
    for name, follower in look(services).items():
        for problem in login_sessions.problems(follower):
            yield problem._replace(hint=f"list {name} in `polity service add` too, because {problem.hint}")


def _later_drop_ins(state: State) -> Iterator[ServiceProblem]:
    for path in systemd.names_in(state["DropInPaths"]):
        if os.path.basename(path) > DROP_IN:
            hint = f"rename the file so that it sorts before {DROP_IN}"
            yield ServiceProblem(Effect.DOUBTFUL, f"{path} could override polity's drop-in", hint)


def _unguarded_part_problems(
    definition: Definition, unit: str, states: Mapping[str, State]
) -> Iterator[ServiceProblem]:
    guarded = {*definition.units, *(part for state in states.values() for part in parts_of(state))}
    for other in loosely_bound(states[unit]):
        is_companion = other.endswith(".socket") or other.startswith(DISK_WRITERS)
        # A service that a new definition leaves out still has polity's drop-in.
        was_listed = f"\nPartOf={unit}\n" in read(f"{systemd.FOLDER}/{other}.d/{DROP_IN}")
        if not (is_companion or was_listed or other in guarded):
            hint = _hint_for_unguarded_part(definition, unit, other, states)
            yield ServiceProblem(
                Effect.DOUBTFUL, f"{other} belongs to {unit}, but could start without it", hint
            )


def _hint_for_unguarded_part(
    definition: Definition, unit: str, other: str, states: Mapping[str, State]
) -> str:
    hint = f"if {other} is the actual service, list that unit"
    if Ordering({**states, **look([other])}).can_follow(other, unit, definition):
        return f"{hint}. Otherwise add BindsTo={unit} and After={unit} to it"
    if is_mount(unit):
        return f"list {other} before {unit}"
    if is_umbrella(states[unit]):
        return f"list {other} instead of {unit}"
    return f"{hint}. Otherwise add Wants={other} to {unit}"


def _missing_requirements(definition: Definition, unit: str, state: State) -> Iterator[ServiceProblem]:
    """Yield a problem for each required unit that is not loaded, because systemd would refuse the start."""
    required = [
        name
        for name in related(state, "Requires", "BindsTo")
        if name.endswith((".service", ".socket", ".mount"))
        and name not in definition.units
        and not name.startswith("polity-service@")
    ]
    for other in systemd.show(required, ["LoadState"]):
        if not _is_loaded(other):
            text = f"{unit} requires {other['Id']}, which is {other['LoadState']}"
            yield ServiceProblem(Effect.UNFIT, text, f"see `systemctl status {shell_word(other['Id'])}`")


def caveats(definition: Definition, state: State) -> Iterator[str]:
    """Yield warnings about what polity cannot guarantee for this unit."""
    return kind_of(state["Id"], state).caveats(definition, state)

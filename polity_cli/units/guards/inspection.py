"""The one inspection of a tie on this node, for `polity service add`, `polity doctor` and the supervisor.

It finds what would let a member start without the role, or would keep the node from taking over.
`neighbours.py` has the advice on units that are not members.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import assert_never

from polity_cli.consensus.shell import shell_word
from polity_cli.errors import BadInput, Unfit
from polity_cli.system import systemd
from polity_cli.system.systemd import State
from polity_cli.system.unit_files import DROP_IN, read
from polity_cli.units.definition import Definition, Fence, UnitKind, is_mount, kind_of
from polity_cli.units.fences import watchdog
from polity_cli.units.members import cgroup, disks
from polity_cli.units.members.containers import Container, uses_engine
from polity_cli.units.members.members import sockets_of
from polity_cli.units.members.mounts import Mount
from polity_cli.units.members.states import is_task
from polity_cli.units.tie import Tie, unit_named
from polity_cli.wire.ties import Effect, Flaw

FSTAB = "/etc/fstab"
_PROPERTIES = (
    *("LoadState", "ActiveState", "UnitFileState", "Transient", "Type", "RemainAfterExit", "ExecStart"),
    *("RefuseManualStart", "RefuseManualStop", "DropInPaths", "TriggeredBy", "BoundBy", "ConsistsOf"),
    *("Before", "SubState", "ControlGroup", "OnFailure", "User", "Environment", "ExecStop", "ExecStopPost"),
    *("Where", "FragmentPath", "SourcePath", "Requires", "Wants", "TimeoutStopUSec", "TimeoutUSec"),
    *("BindsTo", "RestartMaxDelayUSec", "RootDirectory", "RootImage", "ExecStartPre"),
)
_DISK_WRITERS = ("systemd-fsck@", "systemd-makefs@", "systemd-growfs@")
"""systemd starts these for a mount even if a condition skips the mount itself."""
_FSTAB_HINT = "give the mount a line with the option noauto in /etc/fstab, and run `systemctl daemon-reload`"
_RESETS_CONDITIONS = re.compile(r"^\s*Condition\w+\s*=\s*$", re.MULTILINE)
"""An empty value of any condition removes all conditions, see systemd.unit(5)."""


def check_systemd(*, as_root: bool) -> None:
    """Raise Unfit unless this process can tie units."""
    if not systemd.is_running() or cgroup.mount() is None:
        raise Unfit(
            "systemd does not run this machine's services",
            hint="have your service manager start `polity run ROLE --wait --lease 10 -- COMMAND`",
        )
    if as_root and os.geteuid():
        raise Unfit("only root can change systemd's units", hint="run it with sudo")


def find(names: Sequence[str]) -> dict[str, State]:
    """Look up the units that these names or aliases mean, even missing ones. Raises BadInput, Unfit."""
    states = look([unit_named(name) for name in names])
    found = {unit_named(state["Id"]): state for state in states.values()}
    if len(found) < len(names):
        raise BadInput("a unit is named twice", hint="name each unit once, in the order of the start")
    return found


def look(units: Sequence[str]) -> dict[str, State]:
    """Return the state of each unit. Raises Unfit."""
    return dict(zip(units, systemd.show(units, _PROPERTIES), strict=True))


def companions_of(state: State) -> list[str]:
    """Return the units that need the permit of this member too: its sockets, or the checks of its disk."""
    match kind_of(state["Id"]):
        case UnitKind.MOUNT:
            return [name for name in _related(state, "Requires", "Wants") if name.startswith(_DISK_WRITERS)]
        case UnitKind.SERVICE:
            return sockets_of(state)
        case unknown:
            assert_never(unknown)


def _related(state: State, *relations: str) -> list[str]:
    return sorted({name for relation in relations for name in systemd.names_in(state[relation])})


def inspect(tie: Tie, definition: Definition, states: Mapping[str, State]) -> Iterator[Flaw]:
    """Yield all flaws of an existing tie. Raises Unfit, OSError."""
    supervisor = shell_word(tie.supervisor)
    repeat = f"repeat `polity service add`, with the options in `systemctl cat {supervisor}`"
    for unit in unguarded(tie, states):
        yield Flaw(Effect.UNGUARDED, f"{unit} can run without its role", repeat)
    for unit in definition.units:
        if not os.path.exists(f"{systemd.FOLDER}/{unit}.d/{DROP_IN}"):
            yield Flaw(Effect.DOUBTFUL, f"{unit} has no guard in /etc, where each boot would find it", repeat)
    yield from flaws_of_members(definition, states)
    if definition.is_plain:  # `add` accepts such a container with a warning, so this is no error either
        for state in states.values():
            yield from (flaw._replace(effect=Effect.DOUBTFUL) for flaw in _revivals(state))
    yield from _missing_files(definition, states)
    yield from _flaws_of_supervisor(tie, definition)
    if definition.fence == Fence.WATCHDOG:
        yield from watchdog.flaws()


def unguarded(tie: Tie, states: Mapping[str, State]) -> list[str]:
    """Return the members and companions for which systemd does not demand the permit. Raises Unfit."""
    companions = look([name for state in states.values() for name in companions_of(state)])
    units = {**states, **companions}
    return [unit for unit, state in units.items() if _is_loaded(state) and not _is_guarded(tie, state)]


def _is_loaded(state: State) -> bool:
    return state["LoadState"] == "loaded"


def _is_guarded(tie: Tie, state: State) -> bool:
    for path in reversed(systemd.names_in(state["DropInPaths"])):
        text = read(path)
        if _RESETS_CONDITIONS.search(text):
            return False
        if tie.condition in text:
            return True
    return False


def _flaws_of_supervisor(tie: Tie, definition: Definition) -> Iterator[Flaw]:
    text = f"after a boot, the node would not stand by for {definition.text}"
    if not tie.command():
        yield Flaw(Effect.DOUBTFUL, f"{tie.supervisor_file} is lost: {text}", "repeat `polity service add`")
    elif systemd.show([tie.supervisor], ["UnitFileState"])[0]["UnitFileState"] != "enabled":
        yield Flaw(Effect.DOUBTFUL, text, f"run `systemctl enable {shell_word(tie.supervisor)}`")


def _missing_files(definition: Definition, states: Mapping[str, State]) -> Iterator[Flaw]:
    """Yield the programs and the device that are missing, unless an earlier step may bring them."""
    for unit, state in states.items():
        path = _file_needed_by(state) if _is_loaded(state) else ""
        if path and not os.path.exists(path):
            hint = "attach the disk" if is_mount(unit) else "install the program"
            yield Flaw(Effect.DOUBTFUL, f"{unit} needs {path}, which is missing", hint)
        if definition.mounts or state["Type"] == "oneshot":
            return


def _file_needed_by(state: State) -> str:
    """Return a mount's device or a service's program; "" if the start itself may provide that."""
    match kind_of(state["Id"]):
        case UnitKind.MOUNT:
            return _device_of(state)
        case UnitKind.SERVICE:
            return _program_of(state)
        case unknown:
            assert_never(unknown)


def _device_of(state: State) -> str:
    needed = set(_related(state, "Requires", "Wants")) - set(companions_of(state))
    if any(name.endswith(".service") for name in needed) or not state["FragmentPath"]:
        return ""
    source = disks.source_of(state["Id"])
    return source if source.startswith("/dev/") else ""


def _program_of(state: State) -> str:
    if state["RootDirectory"] or state["RootImage"]:
        return ""
    program = re.match(r"\{ path=(/.*?) ; ", state["ExecStartPre"] or state["ExecStart"])
    return program[1] if program else ""


def flaws_of_members(definition: Definition, states: Mapping[str, State]) -> Iterator[Flaw]:
    """Yield the flaws that polity's files cannot remove, and that `add` refuses. Raises Unfit, OSError."""
    for unit, state in states.items():
        if flaw := _flaw_of_file(unit, state):
            yield flaw
            continue
        match kind_of(unit):
            case UnitKind.MOUNT:
                yield from _flaws_of_mount(unit, state)
                yield from _other_mounts_of_device(unit, states)
            case UnitKind.SERVICE:
                yield from _flaws_of_service(unit, state)
            case unknown:
                assert_never(unknown)
        if not definition.is_plain:
            yield from _revivals(state)
        yield from _later_drop_ins(state)
        yield from _loose_parts(definition, unit, state)
        yield from _missing_requirements(definition, unit, state)


def _flaw_of_file(unit: str, state: State) -> Flaw | None:
    word = shell_word(unit)
    if state["LoadState"] == "not-found" or state["Transient"] == "yes":
        hint = _FSTAB_HINT if is_mount(unit) else "install it. `systemctl list-unit-files` has the names"
        return Flaw(Effect.UNFIT, f"there is no unit file {unit}", hint)
    if state["LoadState"] == "masked":
        return Flaw(Effect.UNFIT, f"{unit} is masked", f"run `systemctl unmask {word}`")
    if not _is_loaded(state):
        return Flaw(Effect.UNFIT, f"systemd cannot load {unit}", f"`systemctl status {word}` says why")
    if is_mount(unit) and not state["FragmentPath"]:
        return Flaw(Effect.UNFIT, f"{state['Where']} was mounted by hand", _FSTAB_HINT)
    return None


def _flaws_of_mount(unit: str, state: State) -> Iterator[Flaw]:
    if state["TriggeredBy"]:
        hint = "remove the automount, and run `systemctl daemon-reload`"
        yield Flaw(Effect.DOUBTFUL, f"{unit} has an automount", hint)
    if is_mounted_with_all(state["Where"], read(FSTAB)):
        yield Flaw(Effect.UNGUARDED, f"`mount -a` would mount {state['Where']} on a standby", _FSTAB_HINT)


def is_mounted_with_all(point: str, fstab: str) -> bool:
    """Return whether `mount -a` would mount this point. It asks no unit, and waits for no reload."""
    for fields in map(str.split, fstab.splitlines()):
        if len(fields) < 2 or fields[0].startswith("#"):
            continue
        where = os.path.normpath(fields[1].replace("\\040", " "))
        options = fields[3].split(",") if len(fields) > 3 else []
        if where == point and "noauto" not in options:
            return True
    return False


def _other_mounts_of_device(unit: str, members: Mapping[str, State]) -> Iterator[Flaw]:
    """Yield what a stop would unmount too, such as the other subvolumes of a btrfs."""
    mount = Mount.of(unit)
    points = set(mount.points_of_device())
    tied = {name for tie in Tie.all() for name in tie.definition().mounts}
    for name in tied - members.keys():
        with suppress(Unfit):  # a lost unit is a flaw of its own tie
            other = Mount.of(name)
            if other.shares_device_with(mount):
                points.add(other.point)
    for point in sorted(points - {state["Where"] for state in members.values()}):
        text = f"{point} is on {mount.device} too, which only one node may use"
        yield Flaw(Effect.DOUBTFUL, text, "name all mounts of that device in one `polity service add`")


def _flaws_of_service(unit: str, state: State) -> Iterator[Flaw]:
    if re.search(r"\bpolity(_cli)? (run|service) ", state["ExecStart"]):
        where = f"`systemctl cat {shell_word(unit)}` shows where"
        hint = f"{where}. Remove a role.conf, and run `systemctl daemon-reload`"
        yield Flaw(Effect.DOUBTFUL, f"{unit} runs under a role already", hint)
    if is_task(state):
        hint = "schedule it with `polity job add` instead"
        yield Flaw(Effect.UNFIT, f"{unit} is a job, which ends by itself", hint)
    if "yes" in (state["RefuseManualStart"], state["RefuseManualStop"]):
        yield Flaw(Effect.UNFIT, f"{unit} refuses to be started or stopped", "tie the unit that starts it")


def _revivals(state: State) -> Iterator[Flaw]:
    container = Container.of(state)
    if container and (revival := container.revival(state)):
        yield Flaw(Effect.UNGUARDED, *revival)


def _later_drop_ins(state: State) -> Iterator[Flaw]:
    for path in systemd.names_in(state["DropInPaths"]):
        if os.path.basename(path) > DROP_IN:
            hint = f"give it a name that sorts before {DROP_IN}"
            yield Flaw(Effect.DOUBTFUL, f"{path} could override polity's drop-in", hint)


def _loose_parts(definition: Definition, unit: str, state: State) -> Iterator[Flaw]:
    followers = set(_related(state, "BoundBy")) & set(_related(state, "Before"))
    for other in _related(state, "BoundBy", "ConsistsOf"):
        is_companion = other.endswith(".socket") or other.startswith(_DISK_WRITERS)
        # A service that a new line leaves out still has polity's drop-in.
        was_named = f"\nPartOf={unit}\n" in read(f"{systemd.FOLDER}/{other}.d/{DROP_IN}")
        if not (is_companion or was_named or other in followers or other in definition.units):
            hint = f"if {other} does the work, name that. Otherwise give it BindsTo={unit} and After={unit}"
            yield Flaw(Effect.DOUBTFUL, f"{other} belongs to {unit}, but could start without it", hint)


def _missing_requirements(definition: Definition, unit: str, state: State) -> Iterator[Flaw]:
    """Yield the required units without which systemd refuses the start."""
    required = [
        name
        for name in _related(state, "Requires", "BindsTo")
        if name.endswith((".service", ".socket", ".mount"))
        and name not in definition.units
        and not name.startswith("polity-service@")
    ]
    for other in systemd.show(required, ["LoadState"]):
        if not _is_loaded(other):
            text = f"{unit} requires {other['Id']}, which is {other['LoadState']}"
            yield Flaw(Effect.UNFIT, text, f"see `systemctl status {shell_word(other['Id'])}`")


def caveats(definition: Definition, state: State) -> Iterator[str]:
    """Yield what a tie cannot do for this unit."""
    unit = state["Id"]
    container = Container.of(state)
    has_stop = bool(state["ExecStop"] or state["ExecStopPost"])
    has_engine = uses_engine(state)
    if has_engine and container is None:
        yield (
            f"polity cannot check the container of {unit}, and relies on its ExecStop=. It checks a "
            "container that root starts by `run --name NAME` or `start NAME`"
        )
    if state["Type"] == "oneshot" and not (has_stop or container):
        yield f"{unit} has no ExecStop=, so nothing undoes what it has set up"
    is_client = has_stop and state["Type"] in ("simple", "exec", "oneshot")
    if not definition.is_fenced and (is_client or has_engine or is_mount(unit)):
        yield (
            f"the work of {unit} may outlive its processes. If this node is cut off and cannot end that work "
            "in time, another node starts beside it. --fence watchdog or --fence manual prevents that"
        )
    if state["OnFailure"] and not is_mount(unit):
        yield f"OnFailure= of {unit} may not run any more, because polity handles its failures"

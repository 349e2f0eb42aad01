"""Decides whether units can be tied to a role, and whether a tie is intact. `neighbours.py` has the rest."""

import os
import re
import shutil
import sys
from collections.abc import Iterator, Mapping, Sequence

from polity_cli.consensus.shell import shell_word
from polity_cli.errors import BadInput, Unfit
from polity_cli.system import systemd
from polity_cli.system.systemd import State
from polity_cli.system.unit_files import DROP_IN
from polity_cli.units import cgroup
from polity_cli.units.addresses import Address
from polity_cli.units.containers import Container, uses_engine
from polity_cli.units.definition import Definition, is_mount
from polity_cli.units.members import has_lost_its_daemon, sockets_of
from polity_cli.units.mounts import Mount, is_of_the_system
from polity_cli.units.tie import Tie, Traits, unit_named

_PROPERTIES = (
    *("LoadState", "ActiveState", "UnitFileState", "Transient", "Type", "RemainAfterExit", "ExecStart"),
    *("RefuseManualStart", "RefuseManualStop", "DropInPaths", "TriggeredBy", "BoundBy", "ConsistsOf"),
    *("Before", "SubState", "ControlGroup", "OnFailure", "User", "Environment", "ExecStop", "ExecStopPost"),
    *("Where", "FragmentPath", "SourcePath", "Requires", "Wants", "TimeoutStopUSec", "TimeoutUSec"),
)
_DISK_WRITERS = ("systemd-fsck@", "systemd-makefs@", "systemd-growfs@")
"""systemd starts these for a mount even if a condition skips the mount itself."""
_FSTAB_HINT = "give the mount a line with the option noauto in /etc/fstab, and run `systemctl daemon-reload`"
_BEFORE_POLITY = ("serf.service", "polity.service", "basic.target")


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
    """The units that these names or aliases mean, even if they do not exist. Raises BadInput, Unfit."""
    found = {unit_named(it["Id"]): it for it in systemd.show([*map(unit_named, names)], _PROPERTIES)}
    if len(found) < len(names):
        raise BadInput("a unit is named twice", hint="name each unit once, in the order of the start")
    return found


def traits_of(state: State) -> Traits:
    needed = systemd.names_in(f"{state['Requires']} {state['Wants']}") if is_mount(state["Id"]) else []
    container = Container.of(state)
    return Traits(
        is_oneshot=state["Type"] == "oneshot",
        gated=[*sockets_of(state), *sorted(name for name in needed if name.startswith(_DISK_WRITERS))],
        uses_docker=container is not None and container.engine.endswith("docker"),
    )


def check(definition: Definition, states: Mapping[str, State], state_dir: str) -> None:
    """Raise BadInput unless a tie would keep these members on one node."""
    for unit, state in states.items():
        _check_file(unit, state)
        if is_mount(unit):
            _check_mount(unit, state, state_dir)
            _check_device(unit, states)
        else:
            _check_service(unit, state)
        for problem, hint in leaks(definition, state):
            raise BadInput(problem, hint=hint)
        later = definition.units[definition.units.index(unit) + 1 :]
        for other in sorted(systemd.closure([unit], ["After"]).keys() & later) if later else ():
            raise BadInput(
                f"systemd starts {unit} after {other}",
                hint=f"name {other} first. To change the order of units that already have a role, run "
                "`polity service remove` first",
            )
        if not definition.is_plain and (it := Container.of(state)) and (revival := it.revival(state)):
            raise BadInput(revival[0], hint=revival[1])
    for address in map(Address, definition.addresses):
        if any(it.is_permanent for it in address.present()):
            raise BadInput(
                f"{address.ip} is a fixed address of this machine",
                hint="choose a free address. If another program sets this address, stop that program first",
            )
        if shutil.which("ip", path="/usr/sbin:/usr/bin:/sbin:/bin") is None:
            raise Unfit("--ip needs the program `ip`", hint="install the package iproute2")
        address.card()


def _check_mount(unit: str, state: State, state_dir: str) -> None:
    point = state["Where"]
    needed = (os.path.realpath(path) for path in (state_dir, "/var/lib/serf", sys.executable, __file__))
    if is_of_the_system(point) or any(f"{path}/".startswith(f"{point}/") for path in needed):
        raise BadInput(f"each node needs its own {point}", hint="name only a mount that the nodes share")
    if not state["FragmentPath"]:
        raise BadInput(f"{point} was mounted by hand", hint=_FSTAB_HINT)


def _check_device(unit: str, members: Mapping[str, State]) -> None:
    """A stop unmounts all that is on the device, such as the other subvolumes of a btrfs."""
    mount = Mount.of(unit)
    tied = (Mount.of(other) for tie in Tie.all() for other in tie.definition().mounts)
    points = {*mount.points_of_device(), *(it.point for it in tied if it.shares_device_with(mount))}
    for point in sorted(points - {state["Where"] for state in members.values()}):
        raise BadInput(
            f"{point} is on {mount.device} too, which only one node may use",
            hint="name all mounts of that device in this command",
        )


def _check_file(unit: str, state: State) -> None:
    word = shell_word(unit)
    if state["LoadState"] == "not-found" or state["Transient"] == "yes":
        raise BadInput(
            f"there is no unit file {unit}",
            hint=_FSTAB_HINT if is_mount(unit) else "`systemctl list-unit-files` has the names",
        )
    if state["LoadState"] == "masked":
        raise BadInput(
            f"{unit} is masked", hint=f"run `systemctl unmask {word}`, and then this command again"
        )
    if state["LoadState"] != "loaded":
        raise BadInput(f"systemd cannot load {unit}", hint=f"`systemctl status {word}` says why")


def _check_service(unit: str, state: State) -> None:
    word = shell_word(unit)
    if re.search(r"\bpolity(_cli)? (run|service) ", state["ExecStart"]):
        raise BadInput(
            f"{unit} runs under a role already",
            hint=f"`systemctl cat {word}` shows where. Remove a role.conf, run `systemctl daemon-reload`, "
            "and then this command again",
        )
    if unit in systemd.closure(_BEFORE_POLITY, ["After"]):
        raise BadInput(
            f"polity itself starts only after {unit}", hint="name a unit that polity does not need"
        )
    if state["Type"] == "oneshot" and state["RemainAfterExit"] != "yes":
        raise BadInput(
            f"{unit} is a job, which ends by itself", hint="schedule it with `polity job add` instead"
        )
    if has_lost_its_daemon(state):
        raise BadInput(
            f"{unit} is active without a process, which polity would take for a failure",
            hint="restart it if its daemon has died, or give it Type=oneshot if it has none",
        )
    if "yes" in (state["RefuseManualStart"], state["RefuseManualStop"]):
        raise BadInput(f"{unit} refuses to be started or stopped", hint="name the unit that starts it")


def caveats(definition: Definition, state: State) -> Iterator[str]:
    """What a tie cannot do for this unit."""
    unit, container = state["Id"], Container.of(state)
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


def without_drop_in(state: State) -> list[str]:
    """Which of a unit, its sockets and the checks of its disk can start without the role. Raises Unfit."""
    states = [state, *systemd.show(traits_of(state).gated, ["DropInPaths"])]
    paths = {it["Id"]: systemd.names_in(it["DropInPaths"]) for it in states}
    return [
        name for name in paths if not any(it.endswith(DROP_IN) and os.path.exists(it) for it in paths[name])
    ]


def leaks(definition: Definition, state: State) -> Iterator[tuple[str, str]]:
    """The ways in which work could run outside of the role in spite of a tie, each with a hint."""
    unit = state["Id"]
    if is_mount(unit) and state["TriggeredBy"]:
        yield f"{unit} has an automount", "remove the automount, and run `systemctl daemon-reload`"
    if is_mount(unit) and state["SourcePath"] == "/etc/fstab":
        options = dict(systemd.settings(unit, "Mount")).get("Options", "")
        if "noauto" not in options.split(","):
            yield f"`mount -a` would mount {state['Where']} on a standby", _FSTAB_HINT
    for path in systemd.names_in(state["DropInPaths"]):
        if os.path.basename(path) > DROP_IN:
            yield f"{path} could override polity's drop-in", f"give it a name that sorts before {DROP_IN}"
    bound, later = (set(systemd.names_in(state[name])) for name in ("BoundBy", "Before"))
    for other in sorted({*bound, *systemd.names_in(state["ConsistsOf"])} - (bound & later)):
        if not (other.endswith(".socket") or other.startswith(_DISK_WRITERS) or other in definition.units):
            yield (
                f"{other} belongs to {unit}, but could start without it",
                f"if {other} does the work, name that. Otherwise give it BindsTo={unit} and After={unit}",
            )

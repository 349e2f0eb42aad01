"""The text of each file of a tie. `tie.py` says how they work together, and `layout.py` where they are."""

import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import assert_never

from polity_cli.run.job import Bounds
from polity_cli.system.systemd import State
from polity_cli.system.unit_files import command_line, script_line
from polity_cli.units import watchdog_owner
from polity_cli.units.definition import Definition, Fence, UnitKind, kind_of
from polity_cli.units.fences import watchdog
from polity_cli.units.members import cgroup
from polity_cli.units.members.containers import Container
from polity_cli.units.members.members import sockets_of
from polity_cli.units.members.mounts import point_of
from polity_cli.units.tie import Line, Tie

HEAD = "# Written by `polity service add`, and kept as it is. `polity service remove` deletes it.\n"
_LAST_RESORT = Path(__file__).with_name("last_resort.sh").read_text(encoding="utf-8")


def supervisor(tie: Tie, command: Sequence[str], members: Iterable[State]) -> str:
    """Return the unit of the supervisor, which runs `command`."""
    line = Line.of(command)
    definition = line.definition(default_role=tie.stem)
    bounds = Bounds.of_lease(int(line.values("lease")[-1]))
    ips = [address.partition("/")[0] for address in definition.addresses]
    arguments = [tie.runtime_folder, f"{bounds.kill_grace_s:g}", str(cgroup.mount()), *ips]
    # Bound services stop before the supervisor. Mounts, and the services below them, stop in its time.
    stop_time = "TimeoutStopSec=infinity\n" if definition.mounts else ""
    return f"""[Unit]
Description=polity: runs {tie.stem} while this node holds its role
# At a shutdown the services stop first, and then the role is given back while Serf still runs.
After=serf.service polity.service
{_supervisor_order(definition, members)}ConditionFileIsExecutable={command[0].replace("%", "%%")}
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart={command_line(command)}
ExecReload={command_line([*line.program, "service", "reload", "--", tie.supervisor])}
# polity sets systemd's watchdog to the end of its lease. If polity hangs or dies, systemd ends the services.
NotifyAccess=main
WatchdogSignal=SIGKILL
ExecStopPost=-{script_line(_LAST_RESORT, "last-resort", arguments)}
# A health check that cannot be killed must not delay that.
KillMode=process
{stop_time}RuntimeDirectory={tie.runtime_folder.removeprefix("/run/")}
SyslogIdentifier=polity
Restart=always
RestartSec=1

[Install]
WantedBy=multi-user.target
"""


def _supervisor_order(definition: Definition, members: Iterable[State]) -> str:
    text = ""
    for unit in definition.services:
        text += f"After={unit}\n" if unit in definition.before_mounts else f"Before={unit}\n"
    if definition.fence == Fence.WATCHDOG:
        text += f"Wants={watchdog.UNIT}\nAfter={watchdog.UNIT}\n"
    if any(map(_uses_docker, members)):  # only the engine can tell that a container is gone
        text += "Wants=docker.service\nAfter=docker.service\n"
    return text


def _uses_docker(state: State) -> bool:
    container = Container.of(state)
    return container is not None and container.engine.endswith("docker")


def guard(tie: Tie, definition: Definition, unit: str) -> str:
    """Return a drop-in that lets a unit start only when this member may."""
    text = f"[Unit]\n{tie.condition}"
    position = definition.units.index(unit)
    if position > 0:
        text += f"ConditionPathExists={tie.turn(position)}\n"
    return text


def member(tie: Tie, definition: Definition, unit: str, state: State) -> str:
    """Return the drop-in of a named unit."""
    match kind_of(unit):
        case UnitKind.MOUNT:
            return guard(tie, definition, unit) + "StartLimitIntervalSec=0\n\n[Mount]\nLazyUnmount=no\n"
        case UnitKind.SERVICE:
            return _service(tie, definition, unit, state)
        case unknown:
            assert_never(unknown)


def _service(tie: Tie, definition: Definition, unit: str, state: State) -> str:
    text = guard(tie, definition, unit)
    for earlier in definition.units[: definition.units.index(unit)]:
        text += f"After={earlier}\n"
    for mount in definition.mounts_before(unit):
        text += _need_of(mount)
    for socket in sockets_of(state):
        text += f"Wants={socket}\n"
    if unit not in definition.before_mounts:  # systemd would stop those before the supervisor unmounts
        text += f"BindsTo={tie.supervisor}\nAfter={tie.supervisor}\n"
    text += f"""StartLimitIntervalSec=0

[Service]
EnvironmentFile=-{tie.permit}
# A unit that ends by itself waits for a restart that never comes. So polity can tell that from a stop.
Restart={"on-failure" if state["Type"] == "oneshot" else "always"}
RestartSec=infinity
RestartPreventExitStatus=
"""
    # Since version 254, systemd lowers RestartSec= to this limit. Earlier versions would warn of the keys.
    if state["RestartMaxDelayUSec"]:
        text += "RestartMaxDelaySec=infinity\nRestartSteps=0\n"
    return text


def _need_of(mount: str) -> str:
    """Return the settings that keep a service from running without a mount, but never start the mount."""
    # PartOf= passes on a stop or a restart by systemctl, and StopPropagatedFrom= also a plain `umount`.
    text = f"PartOf={mount}\nStopPropagatedFrom={mount}\n"
    point = point_of(mount).replace("%", "%%")
    if not point.isprintable():  # a condition has no escapes
        return text
    if point.endswith((" ", "\\")):  # systemd would strip the blank, or join the next line
        point += "/"
    return f"ConditionPathIsMountPoint={point}\n{text}"


def any_disk_check(tie: Tie, mount_file: str, mount_drop_in: str) -> str:
    """Return a drop-in for all instances of systemd-fsck@, which skips the one that a tied mount requires.

    An instance is named after its device. If a boot follows an edit of fstab, polity has not seen that name.
    """
    test = 'test -e "$1" || test ! -e "$2" || ! grep -qsxF "Requires=$4" "$3"'
    words = ["/bin/sh", "-c", test, "polity", tie.permit, mount_drop_in, mount_file]
    return f"""[Service]
# Another node may have the disk of this mount. All other disks are checked as usual.
ExecCondition={command_line(words)} %n
"""


def owner() -> str:
    """Return the unit of `watchdog_owner.py`."""
    return f"""[Unit]
Description=polity: owns the watchdog device for --fence watchdog
# While this node works under that fence, a stop of this unit resets the machine.
RefuseManualStop=yes
DefaultDependencies=no
IgnoreOnIsolate=yes
After=sysinit.target
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart={command_line([sys.executable, "-P", "-m", watchdog_owner.__name__])}
RuntimeDirectory={watchdog_owner.FOLDER.removeprefix("/run/")}
RuntimeDirectoryPreserve=yes
OOMScoreAdjust=-1000
Nice=-20
Restart=always
"""

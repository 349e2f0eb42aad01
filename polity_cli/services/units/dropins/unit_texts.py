"""Generates the supervisor unit and the drop-ins of a managed service.

`managed_service.py` explains how they work together, and `layout.py` decides where they are installed.

A *guard* is the part of a drop-in that makes the permit a start condition.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path

from polity_cli.roles.run.spec import Bounds
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.fences.registry import fence_of
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.resources import cgroup, login_sessions
from polity_cli.services.units.resources.kinds.registry import kind_of
from polity_cli.system.systemd import FOLDER, SESSION_CLEANUP, State
from polity_cli.system.unit_files import DROP_IN, command_line, read, script_line

HEAD = "# Written by `polity service add`, and kept as it is. `polity service remove` deletes it.\n"
_FIND_SESSIONS = Path(__file__).with_name("find_sessions.sh").read_text(encoding="utf-8")
_STOP_SESSIONS = _FIND_SESSIONS + Path(__file__).with_name("stop_sessions.sh").read_text(encoding="utf-8")
_LAST_RESORT = _FIND_SESSIONS + Path(__file__).with_name("last_resort.sh").read_text(encoding="utf-8")


def supervisor(service: ManagedService, command: Sequence[str], resources: Iterable[State]) -> str:
    """Return the text of the supervisor's unit, which runs `command`."""
    supervisor_command = SupervisorCommand.of(command)
    definition = supervisor_command.definition(default_role=service.stem)
    bounds = Bounds.of_lease(int(supervisor_command.values("lease")[-1]))
    ips = [address.partition("/")[0] for address in definition.addresses]
    arguments = [service.runtime_folder, f"{bounds.kill_grace_s:g}", str(cgroup.mount()), *ips]
    # Bound services stop before the supervisor. Mounts, and the services that they need, have to stop within
    # the supervisor's own stop timeout.
    stop_time = "TimeoutStopSec=infinity\n" if definition.mounts else ""
    return f"""[Unit]
Description=polity: runs {service.stem} while this node holds its role
# At a shutdown the services stop first, and then the role is given back while Serf still runs.
After=serf.service polity.service
{_supervisor_order(service, definition, resources)}ConditionFileIsExecutable={command[0].replace("%", "%%")}
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart={command_line(command)}
ExecReload={command_line([*supervisor_command.program, "service", "reload", "--", service.supervisor])}
# polity sets systemd's watchdog to the end of its lease. If polity hangs or dies, systemd ends the services.
NotifyAccess=main
WatchdogSignal=SIGKILL
ExecStopPost=-{script_line(_LAST_RESORT, "last-resort", arguments)}
# A health check that cannot be killed must not delay that.
KillMode=process
{stop_time}RuntimeDirectory={service.runtime_folder.removeprefix("/run/")}
SyslogIdentifier=polity
Restart=always
RestartSec=1

[Install]
WantedBy=multi-user.target
"""


def _supervisor_order(service: ManagedService, definition: Definition, resources: Iterable[State]) -> str:
    text = ""
    for unit in definition.services:
        text += f"After={unit}\n" if unit in definition.before_mounts else f"Before={unit}\n"
    needed = list(fence_of(service, definition).shared_units())
    for state in resources:
        needed += kind_of(state["Id"], state).needed_by_supervisor(state)
    for unit in dict.fromkeys(needed):
        if unit not in definition.units:
            text += f"Wants={unit}\nAfter={unit}\n"
    return text


def guard(service: ManagedService, definition: Definition, unit: str) -> str:
    """Return a drop-in that lets a unit start only when this resource may."""
    text = f"[Unit]\n{service.condition}"
    position = definition.units.index(unit)
    # Even the first unit needs a turn file if it is a mount, so that it cannot hide a running service's
    # files.
    if position > 0 or unit in definition.mounts:
        text += f"ConditionPathExists={service.turn(position)}\n"
    return text


def resource_drop_in(service: ManagedService, definition: Definition, unit: str, state: State) -> str:
    """Return the drop-in of a listed unit."""
    text = guard(service, definition, unit) + kind_of(unit, state).drop_in(service, definition, state)
    if unit in definition.services and _needs_session_cleanup(unit, state):
        arguments = [unit, service.permit, str(cgroup.mount()), str(login_sessions.GRACE_S)]
        text += f"[Service]\nExecStopPost=-+{script_line(_STOP_SESSIONS, SESSION_CLEANUP, arguments)}\n"
    return text


def _needs_session_cleanup(unit: str, state: State) -> bool:
    """Return whether a service is known to use login sessions. The evidence may vanish while it is down."""
    return SESSION_CLEANUP in read(f"{FOLDER}/{unit}.d/{DROP_IN}") or login_sessions.are_used_by(state)

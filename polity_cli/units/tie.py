"""The files that tie units to a role, and the part of the safety that they leave to systemd.

- The *supervisor* is a unit of polity's own, which stands by for the role on each node (`supervisor.py`).
- The *permit* is a file that exists only while the node may run the members. A drop-in makes it a condition
  of each named unit, of its sockets and of the check of its disk. So a start without the role does nothing.
- Services are bound to the supervisor. If the supervisor dies or misses its watchdog's time, its
  ExecStopPost= removes the addresses and kills the services' processes. The next supervisor ends and checks
  the rest.
- Mounts have no order with the supervisor, which would make a cycle with local-fs.target.
"""

import os
import re
import shlex
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from polity_cli.errors import BadInput
from polity_cli.system.systemd import FOLDER
from polity_cli.system.unit_files import DROP_IN, command_line, read, words_of
from polity_cli.units import cgroup, watchdog, watchdog_owner
from polity_cli.units.definition import Definition, Fence, is_mount

LASTING_FOLDER = "/usr/local/lib/systemd/system"
"""`systemctl revert` deletes drop-ins in /etc, but not here."""
OWNER_FILE = f"{FOLDER}/{watchdog.UNIT}"
_HEAD = "# Written by `polity service add`. `polity service remove` deletes it.\n"
_SUPERVISOR = "polity-service@"
_LONGEST_NAME = 255 - len(f"{_SUPERVISOR}.d")
_OTHER_TYPES = ("socket", "target", "device", "automount", "swap", "timer", "path", "slice", "scope")


def _mount_hint(path: str) -> str:
    """Name the unit of a mount point, as `systemd-escape --path` does."""
    if not path.startswith("/"):
        path = "/srv/data"
    inner = os.fsencode(os.path.normpath(path).strip("/"))
    escaped = re.sub(rb"^\.|[^\w:./]", lambda it: b"\\x%02x" % ord(it[0]), inner).decode()
    unit = f"{escaped.replace('/', '-') or '-'}.mount"
    return f"give the name of the mount's unit: for {path!r} that is {shlex.quote(unit)}"


def unit_named(name: str) -> str:
    """The whole name of a unit as a user types it. Raises BadInput."""
    unit = name if name.endswith((".service", ".mount")) else f"{name}.service"
    if not re.fullmatch(r"[\w:.\\-]+(@[\w:.\\@-]*)?\.(service|mount)", unit, re.ASCII):
        hint = _mount_hint(name) if "/" in name else "`systemctl list-unit-files` has the names"
        raise BadInput(f"{name!r} is not the name of a systemd unit", hint=hint)
    if len(unit.removesuffix(".service") + ".service") > _LONGEST_NAME:
        raise BadInput(f"the name of the unit has over {_LONGEST_NAME} characters", hint="rename the unit")
    if "." in name and name.rpartition(".")[2] in _OTHER_TYPES:
        raise BadInput(
            f"{name} is neither a service nor a mount",
            hint="name the service: its sockets, and units bound to it, follow it",
        )
    if unit.partition("@")[2] == ".service":
        raise BadInput(f"{unit} is a template", hint="name one of its instances, after the @")
    return unit


class Traits(NamedTuple):
    """What the files of a tie depend on, for one named unit. `gated` are units that need the permit too."""

    is_oneshot: bool = False
    gated: Sequence[str] = ()
    uses_docker: bool = False


class Line(NamedTuple):
    """A supervisor's command: PROGRAM service supervise OPTIONS -- UNITS. Each option is --NAME=VALUE."""

    program: list[str]
    options: list[str]
    units: list[str]

    @staticmethod
    def of(command: Sequence[str]) -> "Line":
        """Split a command. All parts are empty if it is not that of a supervisor."""
        words = list(command)
        if "supervise" not in words or "--" not in words:
            return Line([], [], [])
        verb = words.index("supervise")
        dashes = words.index("--")
        return Line(words[: verb - 1], words[verb + 1 : dashes], words[dashes + 1 :])

    def values(self, name: str) -> list[str]:
        prefix = f"--{name}="
        return [option.removeprefix(prefix) for option in self.options if option.startswith(prefix)]

    def value(self, name: str) -> str | None:
        values = self.values(name)
        return values[-1] if values else None

    def definition(self, *, default_role: str) -> Definition:
        stop_timeout = self.value("stop-timeout")
        restarts = self.value("restarts")
        return Definition(
            role=self.value("role") or default_role,
            units=tuple(self.units),
            addresses=tuple(self.values("ip")),
            fence=self.value("fence"),
            stop_timeout_s=float(stop_timeout) if stop_timeout else None,
            restarts=int(restarts) if restarts else None,
        )


class Tie(NamedTuple):
    """The names and paths of a tie. `unit` is what follows the @ in the name of its supervisor."""

    unit: str

    @staticmethod
    def of(name: str) -> "Tie":
        """The tie that is named after this unit. Raises BadInput."""
        return Tie(f"{unit_named(name).removesuffix('.service')}.service")

    @staticmethod
    def named_after(definition: Definition) -> "Tie":
        """Its last service names a tie, or else its last mount, or else its first address."""
        units = definition.services or definition.mounts
        return Tie.of(units[-1] if units else definition.addresses[0].partition("/")[0])

    @staticmethod
    def all() -> list["Tie"]:
        """The ties of this machine."""
        names = sorted(os.listdir(FOLDER)) if os.path.isdir(FOLDER) else []
        own = (name for name in names if name.startswith(_SUPERVISOR) and name.endswith(".service"))
        return [Tie(name.removeprefix(_SUPERVISOR)) for name in own]

    @property
    def stem(self) -> str:
        return self.unit.removesuffix(".service")

    @property
    def supervisor(self) -> str:
        return _SUPERVISOR + self.unit

    @property
    def supervisor_file(self) -> str:
        return f"{FOLDER}/{self.supervisor}"

    @property
    def runtime_folder(self) -> str:
        """systemd removes it when the supervisor ends. In RuntimeDirectory=, : and \\ have meanings."""
        return "/run/polity-service/" + re.sub(r"^\.|[:\\]", lambda odd: f"+{ord(odd[0]):x}", self.stem)

    @property
    def permit(self) -> str:
        return f"{self.runtime_folder}/permit"

    def turn(self, number: int) -> str:
        """Exists once the earlier units are up. Otherwise apt could start a service on an empty folder."""
        return f"{self.runtime_folder}/turn-{number}"

    def _conditions(self, definition: Definition, unit: str) -> str:
        number = definition.units.index(unit)
        return self.condition + (f"ConditionPathExists={self.turn(number)}\n" if number else "")

    @property
    def members_file(self) -> str:
        """Names the units that must end if the supervisor dies."""
        return f"{self.runtime_folder}/units"

    @property
    def unblock_file(self) -> str:
        """Tells the supervisor of `polity service unblock` on its own node."""
        return f"{self.runtime_folder}/unblock"

    @property
    def stray_file(self) -> str:
        """Says what the supervisor has last found on its node without the role."""
        return f"{self.runtime_folder}/stray"

    def command(self) -> list[str]:
        """Read the words of the supervisor's ExecStart=, the one record of a tie. Empty without the file."""
        found = re.search(r"^ExecStart=(.*)", read(self.supervisor_file), re.MULTILINE)
        return words_of(found[1]) if found else []

    def options(self) -> list[str]:
        return Line.of(self.command()).options

    def definition(self) -> Definition:
        """Read what is tied. Without the supervisor's file, that is a guess from the tie's name."""
        line = Line.of(self.command())
        if not line.program:
            return Definition(self.stem, (self.unit,))
        return line.definition(default_role=self.stem)

    @property
    def condition(self) -> str:
        return f"ConditionPathExists={self.permit}\n"

    def files(
        self,
        definition: Definition,
        traits: Mapping[str, Traits],
        command: Sequence[str],
        *,
        kill_grace_s: float,
        folder: str,
    ) -> dict[str, str]:
        """The text of each file by its path. `command` starts the supervisor. Drop-ins go into `folder`."""
        uses_docker = any(it.uses_docker for it in traits.values())
        found = {self.supervisor_file: self._supervisor_text(definition, command, kill_grace_s, uses_docker)}
        for unit, its in traits.items():
            found[drop_in_of(unit, folder)] = self._drop_in_text(definition, unit, its)
            found |= {
                drop_in_of(other, folder): f"[Unit]\n{self._conditions(definition, unit)}"
                for other in its.gated
            }
        if definition.fence == Fence.WATCHDOG:
            found[OWNER_FILE] = _owner_text()
        return {path: _HEAD + text for path, text in found.items()}

    def _last_resort(self, definition: Definition, kill_grace_s: float) -> str:
        """Python would start too slowly. Like `cgroup.kill`, this spares stop commands."""
        flushes = "".join(f"ip address flush to {it.partition('/')[0]}; " for it in definition.addresses)
        # Without a permit the supervisor had begun the stop, so the time for it may be over.
        return (
            f"{flushes}cd {self.runtime_folder}; test -s units || exit 0; units=$(cat units); "
            f"test -e permit && rm permit && timeout {kill_grace_s:g} systemctl stop -- $units; "
            "systemctl kill --kill-who=main --signal=KILL -- $units 2>/dev/null & "
            f"groups=$(systemctl show --value -p ControlGroup -- $units | "
            f"sed -n 's,^/.,{cgroup.mount()}&,p'); "
            "for _ in ${groups:+1 2 3}; do find $groups -name cgroup.procs -exec cat {} + | "
            f"sed 's,.*,/proc/&/environ,' | xargs -r grep -Lz ^{cgroup.STOP_VARIABLE}= | cut -d/ -f3 | "
            "while read -r pid; do kill -9 $pid; done; done 2>/dev/null; wait; "
            "systemctl stop --no-block --job-mode=ignore-dependencies -- $units"
        )

    def _supervisor_text(
        self, definition: Definition, command: Sequence[str], kill_grace_s: float, uses_docker: bool
    ) -> str:
        more = "".join(
            f"{'After' if unit in definition.before_mounts else 'Before'}={unit}\n"
            for unit in definition.services
        )
        if definition.fence == Fence.WATCHDOG:
            more += f"Wants={watchdog.UNIT}\nAfter={watchdog.UNIT}\n"
        if uses_docker:  # only the engine can tell that a container is gone
            more += "Wants=docker.service\nAfter=docker.service\n"
        # Bound services stop before the supervisor. Mounts, and the services below them, stop in its time.
        stop_time = "TimeoutStopSec=infinity\n" if definition.mounts else ""
        return f"""[Unit]
Description=polity: runs {self.stem} while this node holds its role
# At a shutdown the services stop first, and then the role is given back while Serf still runs.
After=serf.service polity.service
{more}ConditionFileIsExecutable={command[0].replace("%", "%%")}
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart={command_line(command)}
ExecReload={command_line([*Line.of(command).program, "service", "reload", "--", self.supervisor])}
# polity sets systemd's watchdog to the end of its lease. If polity hangs or dies, systemd ends the services.
NotifyAccess=main
WatchdogSignal=SIGKILL
ExecStopPost=-{command_line(["/bin/sh", "-c", self._last_resort(definition, kill_grace_s)])}
# A health check that cannot be killed must not delay that.
KillMode=process
{stop_time}RuntimeDirectory={self.runtime_folder.removeprefix("/run/")}
SyslogIdentifier=polity
Restart=always
RestartSec=1

[Install]
WantedBy=multi-user.target
"""

    def _drop_in_text(self, definition: Definition, unit: str, traits: Traits) -> str:
        conditions = self._conditions(definition, unit)
        if is_mount(unit):
            return f"[Unit]\n{conditions}StartLimitIntervalSec=0\n\n[Mount]\nLazyUnmount=no\n"
        more = "".join(f"After={earlier}\n" for earlier in definition.units[: definition.units.index(unit)])
        more += "".join(f"Wants={socket}\n" for socket in traits.gated)
        if unit not in definition.before_mounts:  # systemd would stop those before the supervisor unmounts
            more += f"BindsTo={self.supervisor}\nAfter={self.supervisor}\n"
        return f"""[Unit]
{conditions}{more}StartLimitIntervalSec=0

[Service]
EnvironmentFile=-{self.permit}
# A unit that ends by itself waits for a restart that never comes. So polity can tell that from a stop.
Restart={"on-failure" if traits.is_oneshot else "always"}
RestartSec=infinity
RestartPreventExitStatus=
"""


def _owner_text() -> str:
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


def drop_in_of(unit: str, folder: str) -> str:
    return f"{folder}/{unit}.d/{DROP_IN}"


def tie_of_role(role: str) -> Tie | None:
    """The tie that has this role on this machine."""
    return next((tie for tie in Tie.all() if tie.definition().role == role), None)


def ties_with(*members: str) -> list[Tie]:
    """The ties of this machine that have any of these units or addresses."""

    def bare(names: Iterable[str]) -> set[str]:
        return {name.partition("/")[0] for name in names}

    known = {tie: tie.definition() for tie in Tie.all()}
    return [tie for tie, it in known.items() if bare(members) & bare((*it.units, *it.addresses))]

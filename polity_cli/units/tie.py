"""The files that tie a unit to a role, and the part of the safety that they leave to systemd.

- The *supervisor* is a unit of polity's own, which stands by for the role on each node (`supervisor.py`).
- The *permit* is a file that exists only while the node may run the unit. A drop-in makes it a condition of
  the unit and of its sockets, so any start without the role succeeds and does nothing.
- The unit is bound to the supervisor. If the supervisor dies or misses its watchdog's time, systemd stops the
  unit, and the supervisor's ExecStopPost= kills what is left, whatever the unit says about its own stop.
"""

import os
import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from polity_cli.errors import BadInput

FOLDER = "/etc/systemd/system"
DROP_IN = "zz-polity.conf"
"""systemd reads drop-ins in the order of their names, and the last one wins."""
_SUPERVISOR = "polity-service@"
_LONGEST_NAME = 255 - len(f"{_SUPERVISOR}.d")
_OTHER_TYPES = ("socket", "target", "device", "mount", "automount", "swap", "timer", "path", "slice", "scope")


class Tie(NamedTuple):
    """The names and paths that belong to a unit, such as web.service."""

    unit: str

    @staticmethod
    def of(name: str) -> "Tie":
        """The tie of a unit as a user names it. Raises BadInput."""
        unit = name if name.endswith(".service") else f"{name}.service"
        if not re.fullmatch(r"[\w:.\\-]+(@[\w:.\\@-]*)?\.service", unit, re.ASCII):
            raise BadInput(f"{name!r} is no name of a unit", hint="`systemctl list-unit-files` has the names")
        if len(unit) > _LONGEST_NAME:
            raise BadInput(
                f"the name of the unit has over {_LONGEST_NAME} characters", hint="rename the unit"
            )
        if "." in name and name.rpartition(".")[2] in _OTHER_TYPES:
            raise BadInput(
                f"{name} is no service",
                hint="name the service: its sockets, and units bound to it, follow it",
            )
        if unit.partition("@")[2] == ".service":
            raise BadInput(f"{unit} is a template", hint="name one of its instances, after the @")
        return Tie(unit)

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

    @property
    def members_file(self) -> str:
        """Names the units that must end if the supervisor dies."""
        return f"{self.runtime_folder}/units"

    @property
    def condition(self) -> str:
        return f"ConditionPathExists={self.permit}\n"

    def files(
        self, command: Sequence[str], sockets: Sequence[str], *, kill_grace_s: float, is_oneshot: bool
    ) -> dict[str, str]:
        """The text of each file by its path. `command` starts the supervisor."""
        head = "# Written by `polity service add`. `polity service remove` deletes it.\n"
        return {
            self.supervisor_file: head + self._supervisor_text(command, kill_grace_s),
            drop_in_of(self.unit): head + self._drop_in_text(sockets, is_oneshot),
            **{drop_in_of(socket): f"{head}[Unit]\n{self.condition}" for socket in sockets},
        }

    def _supervisor_text(self, command: Sequence[str], kill_grace_s: float) -> str:
        # Without a permit the supervisor had begun the stop, so the time for it may be over.
        last_resort = (
            f"cd {self.runtime_folder}; test -e units || exit 0; units=$(cat units); "
            f"test -e permit && rm permit && timeout {kill_grace_s:g} systemctl stop -- $units; "
            "systemctl kill --signal=KILL -- $units; systemctl stop --no-block -- $units"
        )
        return f"""[Unit]
Description=polity: runs {self.stem} while this node holds its role
# At a shutdown the unit stops first, and then the role is given back while Serf still runs.
After=serf.service polity.service
Before={self.unit}
ConditionFileIsExecutable={command[0].replace("%", "%%")}
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart={command_line(command)}
# polity sets systemd's watchdog to the end of its lease. If polity hangs or dies, systemd ends the unit.
NotifyAccess=main
WatchdogSignal=SIGKILL
ExecStopPost=-{command_line(["/bin/sh", "-c", last_resort])}
# A health check that cannot be killed must not delay that.
KillMode=process
RuntimeDirectory={self.runtime_folder.removeprefix("/run/")}
SyslogIdentifier=polity
Restart=always
RestartSec=1

[Install]
WantedBy=multi-user.target
"""

    def _drop_in_text(self, sockets: Sequence[str], is_oneshot: bool) -> str:
        wants = "".join(f"Wants={socket}\n" for socket in sockets)
        return f"""[Unit]
{self.condition}BindsTo={self.supervisor}
After={self.supervisor}
{wants}StartLimitIntervalSec=0

[Service]
EnvironmentFile=-{self.permit}
# A unit that ends by itself waits for a restart that never comes. So polity can tell that from a stop.
Restart={"on-failure" if is_oneshot else "always"}
RestartSec=infinity
RestartPreventExitStatus=
"""


def drop_in_of(unit: str) -> str:
    return f"{FOLDER}/{unit}.d/{DROP_IN}"


def command_line(words: Iterable[str]) -> str:
    """Words for ExecStart=, in which systemd expands nothing. See systemd.service(5)."""
    return " ".join(map(_quoted, words))


def _quoted(word: str) -> str:
    if re.fullmatch(r"[\w/.=@:-]+", word, re.ASCII):
        return word
    special = {"%": "%%", "$": "$$", '"': '\\"', "\\": "\\\\"}
    parts = (
        special.get(char, char) if char.isprintable() else "".join(f"\\x{n:02x}" for n in os.fsencode(char))
        for char in word
    )
    return f'"{"".join(parts)}"'

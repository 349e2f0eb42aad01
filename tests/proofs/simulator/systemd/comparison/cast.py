"""The units of a scenario: a tie of `disk` and `web` with its shipped texts, and a service `other`."""

import sys
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path

from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import unit_texts
from polity_cli.services.units.managed_service import ManagedService

_PROGRAM = Path(__file__).with_name("program.py")


class Cast:
    """Scenarios share a host, so all names have a `prefix`. `extras` has a last drop-in for some parts."""

    def __init__(self, prefix: str, extras: Mapping[str, str]) -> None:
        self.folder = f"/run/{prefix}"
        self.point = f"{self.folder}/disk"
        self.service = ManagedService.of(f"{prefix}-web")
        self.names = {
            "supervisor": self.service.supervisor,
            "disk": f"run-{prefix}-disk.mount",
            "web": f"{prefix}-web.service",
            "other": f"{prefix}-other.service",
        }
        self.permits = [self.service.permit, self.service.turn(0), self.service.turn(1)]
        self._definition = Definition(prefix, (self.names["disk"], self.names["web"]))
        self._extras = extras

    def texts(self, part: str) -> list[str]:
        """Return the file and the drop-ins of a unit."""
        extra = self._extras.get(part, "").format(point=self.point, **self.names)
        return [*self._usual_texts(part), f"[Unit]\nStartLimitIntervalSec=0\n{extra}\n"]

    def _usual_texts(self, part: str) -> list[str]:
        start = f"ExecStart={sys.executable} -IS {_PROGRAM} {self.folder}/{part}\n"
        service = f"[Service]\nType=notify\n{start}"
        match part:
            case "supervisor":
                cleared = "ExecStart=\nExecStopPost=\nRuntimeDirectory=\n"
                return [self._supervisor(), f"[Service]\n{cleared}{start}ExecStopPost=/bin/true\n"]
            case "disk":
                return [f"[Mount]\nWhat=tmpfs\nType=tmpfs\nWhere={self.point}\n", self._drop_in(part)]
            case "web":
                return [service, self._drop_in(part)]
            case _:
                return [service]

    def _supervisor(self) -> str:
        command = ["/bin/true", "service", "supervise", "--lease=10", "--", *self._definition.units]
        return unit_texts.supervisor(self.service, command, [])

    def _drop_in(self, part: str) -> str:
        state = defaultdict(str, Type="notify")
        return unit_texts.resource_drop_in(self.service, self._definition, self.names[part], state)

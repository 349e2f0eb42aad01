"""Finds the container that a unit starts. A container may live outside of the unit's control group."""

import os
import re
import shlex
from contextlib import suppress
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.system.systemd import State

_NAME = r"(\w[\w.-]*)(?= |$)"
_START = re.compile(
    r"((?:/\S*/)?(?:docker|podman)) (?:container )?"
    rf"(?:run (?:.*? )??--name[= ]{_NAME}|start (?:-\S+ )*{_NAME}(?: -\S+)*$)"
)
_ENGINE = re.compile(r"\b(docker|podman)\b")
_OTHER_ENGINE = re.compile(r"\b((DOCKER|CONTAINER)_(HOST|CONTEXT)|runuser|su|sudo|setpriv|ssh)\b")
_REVIVING = "always|unless-stopped|on-failure"
_DOWN = ("created", "configured", "initialized", "exited", "stopped", "dead")
_ENDING = ("stopping", "removing")
"""Podman stays in these states for good if systemd ends the process that cleans up after a container."""


def uses_engine(state: State) -> bool:
    return bool(_ENGINE.search(state["ExecStart"]))


class Container(NamedTuple):
    engine: str
    name: str

    @staticmethod
    def of(state: State) -> "Container | None":
        """None unless the unit starts just one container, by a plain name, and with the engine of root."""
        lines = [it.line for it in systemd.commands_in(state["ExecStart"]) if _ENGINE.search(it.line)]
        found = _START.search(lines[0]) if len(lines) == 1 else None
        if found is None or _START.search(lines[0], found.end()):
            return None
        is_rootless = found[1].endswith("podman") and state["User"] not in ("", "root")
        is_elsewhere = _OTHER_ENGINE.search(f"{state['Environment']} {lines[0][: found.start()]}")
        return None if is_rootless or is_elsewhere else Container(found[1], found[2] or found[3])

    def is_all_that_ends(self, line: str) -> bool:
        """Whether a command does nothing but end this container."""
        ends = rf"\S*(docker|podman) (container )?(stop|kill|rm)( -\S+| \d+| /\S+| {re.escape(self.name)})+"
        return bool(re.fullmatch(ends, line))

    def presence(self) -> str:
        """Returns "" if the container does not run. Raises Unfit if the engine does not tell."""
        status = self._inspect("State.Status")
        if status in _ENDING and self._has_no_process():
            return ""
        return "" if status is None or status in _DOWN else f"the container {self.name} is {status}"

    def _has_no_process(self) -> bool:
        pid = self._inspect("State.Pid")
        return pid is None or (pid.isdecimal() and not os.path.exists(f"/proc/{pid}"))

    def end(self, *, kills: bool) -> None:
        """Raises Unfit."""
        systemd.run(self.engine, "kill" if kills else "stop", self.name)

    def revival(self, state: State) -> tuple[str, str] | None:
        """The problem and a hint, if the engine would start the container by itself."""
        problem = f"the container {self.name} has a restart policy, so its engine may start it on a standby"
        if re.search(f"--restart[= ]({_REVIVING})", state["ExecStart"]):
            return problem, f"remove --restart from {state['Id']}"
        with suppress(Unfit):
            if re.fullmatch(_REVIVING, self._inspect("HostConfig.RestartPolicy.Name") or ""):
                update = shlex.join([self.engine, "update", "--restart=no", self.name])
                return problem, f"run `{update}`, or create the container again without --restart"
        return None

    def _inspect(self, field: str) -> str | None:
        try:
            return systemd.run(
                self.engine, "container", "inspect", f"--format={{{{.{field}}}}}", self.name
            ).strip()
        except Unfit as error:
            if re.search("no such (container|object)", str(error), re.IGNORECASE):
                return None
            raise Unfit(f"{self.engine} does not tell whether {self.name} runs") from error

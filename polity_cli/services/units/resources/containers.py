"""Finds the container that a unit starts. A container may live outside of the unit's control group."""

import os
import re
import shlex
from contextlib import suppress
from enum import Enum, auto
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.services.units.resources.login_sessions import MARK_VARIABLE
from polity_cli.services.units.resources.states import is_up
from polity_cli.system import systemd
from polity_cli.system.process_stat import stat_fields
from polity_cli.system.systemd import State, SubState

_NAME = r"\w[\w.-]*(?= |$)"
_RUN_NEW = rf"run (?:.*? )??--name[= ](?P<new>{_NAME})"
_START_EXISTING = rf"start (?:-\S+ )*(?P<existing>{_NAME})(?: -\S+)*$"
_START = re.compile(
    rf"(?P<engine>(?:/\S*/)?(?:docker|podman)) (?:container )?(?:{_RUN_NEW}|{_START_EXISTING})"
)
_ENGINE = re.compile(r"\b(docker|podman)\b")
STARTS_CONTAINER = re.compile(r"\b(docker|podman)(-compose)? ([^;&|]*? )??(run|start|up)(?![\w.-])")
_OTHER_ENGINE = re.compile(r"\b((DOCKER|CONTAINER)_(HOST|CONTEXT)|runuser|su|sudo|setpriv|ssh)\b")
_OPTION = r"( -\S+| (?!--rm |--init |-[it]+ )-[^=\s]+ [^-\s]\S*)"
_DETACHES = re.compile(rf" run{_OPTION}* (-[it]*d[itP]*p?|--detach(=true)?) ")
"""Matches -d after options with at most one value each. A later -d belongs to the container's command."""
_ATTACHES = re.compile(r" (-[ai]+|--attach|--interactive)\b")
AUTO_RESTART_POLICIES = "always|unless-stopped|on-failure"
"""A pattern for the restart policies with which an engine starts a container by itself."""
DOWN = ("created", "configured", "initialized", "exited", "stopped", "dead")
_STOPPING_STATUSES = ("stopping", "removing")
"""Podman stays in these states forever if systemd kills the process that cleans up after a container."""


def uses_engine(state: State) -> bool:
    return bool(_ENGINE.search(state["ExecStart"]))


def uses_other_engine(state: State, earlier_words: str) -> bool:
    """Return whether a client preceded by `earlier_words` may use the engine of another user or machine."""
    # The session mark contains the unit's name, which could match by accident.
    variables = re.sub(rf"{MARK_VARIABLE}=\S+", "", state["Environment"])
    return bool(_OTHER_ENGINE.search(f"{variables} {earlier_words}"))


class Container(NamedTuple):
    engine: str
    name: str

    @staticmethod
    def of(state: State) -> Container | None:
        """Return the unit's container if it starts exactly one, with a literal name and root's engine."""
        commands = systemd.commands_in(state["ExecStart"])
        lines = [command.line for command in commands if _ENGINE.search(command.line)]
        match = _START.search(lines[0]) if len(lines) == 1 else None
        if match is None or _START.search(lines[0], match.end()):
            return None
        is_rootless = match["engine"].endswith("podman") and state["User"] not in ("", "root")
        is_elsewhere = uses_other_engine(state, lines[0][: match.start()])
        if is_rootless or is_elsewhere:
            return None
        return Container(match["engine"], match["new"] or match["existing"])

    def is_plain_stop_command(self, line: str) -> bool:
        """Return whether a command does nothing but stop this container."""
        stop_pattern = (
            rf"\S*(docker|podman) (container )?(stop|kill|rm)( -\S+| \d+| /\S+| {re.escape(self.name)})+"
        )
        return bool(re.fullmatch(stop_pattern, line))

    def presence(self) -> str:
        """Return a description of the container's status, or "" if it is not running.

        Raises Unfit if the status is unknown.
        """
        status = self._inspect("State.Status")
        if status in _STOPPING_STATUSES and self._has_no_process():
            return ""
        return "" if status is None or status in DOWN else f"the container {self.name} is {status}"

    def pid(self) -> int:
        """Return the ID of the container's main process, or 0 if the engine reports none."""
        with suppress(Unfit, ValueError):
            return int(self._inspect("State.Pid") or 0)
        return 0

    def _has_no_process(self) -> bool:
        pid = self._inspect("State.Pid")
        return pid is None or (pid.isdecimal() and not os.path.exists(f"/proc/{pid}"))

    def end(self, *, kills: bool) -> None:
        """Ask the engine to stop or to kill the container. Raises Unfit."""
        systemd.run(self.engine, "kill" if kills else "stop", self.name)

    def revival(self, state: State) -> tuple[str, str] | None:
        """Return the problem and a hint, if the engine would start the container by itself."""
        problem = f"the container {self.name} has a restart policy, so its engine may start it on a standby"
        if re.search(f"--restart[= ]({AUTO_RESTART_POLICIES})", state["ExecStart"]):
            return problem, f"remove --restart from {state['Id']}"
        with suppress(Unfit):
            if re.fullmatch(AUTO_RESTART_POLICIES, self._inspect("HostConfig.RestartPolicy.Name") or ""):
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
            raise Unfit(f"{self.engine} did not report whether {self.name} is running") from error


class ContainerState(Enum):
    NONE = auto()
    """The unit has no container that could exit while the unit stays active."""
    RUNS = auto()
    ENDED = auto()
    UNKNOWN = auto()


class ContainerWatch:
    """Watches detached containers, whose exit systemd does not notice."""

    def __init__(self) -> None:
        self._processes: dict[Container, tuple[int, str]] = {}
        """The ID and start time of each container's main process.

        While it lives, the engine is not queried.
        """
        self._one_off_containers: set[Container] = set()
        """The one-off containers, which their unit has run to completion."""

    def observe(self, state: State) -> ContainerState:
        """Return the state of this unit's container."""
        container = Container.of(state)
        has_command_exited = is_up(state) and state["SubState"] == SubState.EXITED
        if container is None or container in self._one_off_containers or not has_command_exited:
            return ContainerState.NONE
        pid, started = self._processes.get(container, (0, ""))
        if started and start_time(pid) == started:
            return ContainerState.RUNS
        try:
            if not container.presence():
                return self._evaluate_absence(container, state)
        except Unfit:
            return ContainerState.UNKNOWN
        pid = container.pid()
        self._processes[container] = (pid, start_time(pid))
        return ContainerState.RUNS

    def _evaluate_absence(self, container: Container, state: State) -> ContainerState:
        if not is_unchanged(state):
            return ContainerState.UNKNOWN
        was_seen_running = container in self._processes
        if was_seen_running or _detaches(state):
            return ContainerState.ENDED
        self._one_off_containers.add(container)
        return ContainerState.NONE


def _detaches(state: State) -> bool:
    """Return whether the unit's command clearly leaves its container running in the background."""
    for command in systemd.commands_in(state["ExecStart"]):
        if match := _START.search(command.line):
            words = command.line[match.start() :]
            is_run = match["new"] is not None
            return bool(_DETACHES.search(words)) if is_run else not _ATTACHES.search(words)
    return False


def is_unchanged(state: State) -> bool:
    """Return whether nobody has stopped or restarted the unit while the engine was asked. Raises Unfit."""
    (now,) = systemd.show([state["Id"]], ("ActiveState", "Job", "InvocationID"))
    return is_up(now) and now["InvocationID"] == state["InvocationID"]


def start_time(pid: int) -> str:
    """Return the start time of a process (see proc(5)), or "" if it has exited."""
    with suppress(OSError, IndexError):
        state, started = stat_fields(pid, 3, 22)
        return "" if state == "Z" else started
    return ""

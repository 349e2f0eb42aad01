"""Finds the containers of a Compose stack by their labels, and stops them."""

import json
import os
from collections.abc import Mapping
from datetime import datetime
from typing import Any, NamedTuple

from polity_cli.errors import Unfit
from polity_cli.services.units.resources.compose_command import ComposeCommand
from polity_cli.services.units.resources.compose_config import ANSWER_S, ComposeConfig
from polity_cli.services.units.resources.containers import DOWN
from polity_cli.system import systemd
from polity_cli.system.clock import time

LABEL = "com.docker.compose."
_DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
_LISTED_LABELS = ("project", "project.working_dir", "project.config_files", "service")
_LIST_FORMAT = "\t".join(["{{.ID}}", *(f'{{{{.Label "{LABEL}{key}"}}}}' for key in _LISTED_LABELS)])


class StackContainer(NamedTuple):
    """A container as reported by `docker inspect`. `started_s` is wall-clock time."""

    name: str
    service: str
    status: str
    exit_code: int
    pid: int
    started_s: float
    restart_policy: str
    publishes_ports: bool
    labels: Mapping[str, str]

    @staticmethod
    def of(details: Mapping[str, Any]) -> StackContainer:
        state = details["State"]
        labels = details["Config"]["Labels"]
        return StackContainer(
            name=details["Name"].lstrip("/"),
            service=labels[f"{LABEL}service"],
            status=state["Status"],
            exit_code=state["ExitCode"],
            pid=state["Pid"],
            started_s=datetime.fromisoformat(state["StartedAt"]).timestamp(),
            restart_policy=details["HostConfig"]["RestartPolicy"]["Name"],
            publishes_ports=bool(details["HostConfig"]["PortBindings"]),
            labels=labels,
        )

    @property
    def is_down(self) -> bool:
        return self.status in DOWN or (self.status == "removing" and not self.pid)


class _ContainerRow(NamedTuple):
    id: str
    project: str
    folder: str
    files: str
    service: str


_STACK_MEMBERSHIP_CACHE: dict[tuple[object, ...], dict[str, bool]] = {}
"""Caches which containers belong to each stack, in case its files are edited or their disk is unmounted."""


class Stack:
    """The containers that `compose up` creates for a command, excluding those of `compose run`."""

    def __init__(self, command: ComposeCommand) -> None:
        self.command = command
        self.engine = command.engine
        self.uncertain: list[str] = []
        """The services that the latest search has left alone, although they may belong to the stack."""

    def containers(self) -> list[StackContainer]:
        """Return the containers, including those that have exited. Raises Unfit."""
        try:
            return sorted(map(StackContainer.of, self._inspect()), key=lambda container: container.name)
        except (Unfit, ValueError, KeyError, TypeError) as error:
            name = self.command.project or self.command.project_folder
            raise Unfit(f"{self.engine} did not report whether the stack {name} is running") from error

    def presence(self) -> str:
        """Return a message about a running container, or "" if none runs. Raises Unfit if that is unknown."""
        for container in self.containers():
            if not container.is_down:
                return f"the container {container.name} is {container.status}"
        return ""

    def end(self, *, kills: bool) -> None:
        """Ask the engine to stop or to kill the containers. Raises Unfit."""
        if names := [container.name for container in self.containers() if not container.is_down]:
            systemd.run(self.engine, "kill" if kills else "stop", *names)

    def was_stopped(self, container: StackContainer) -> bool:
        """Return whether the engine's event log shows that it signalled a container. Raises Unfit."""
        if container.started_s > time():  # the clock was set back
            return False
        period = (f"--since={container.started_s:.6f}", f"--until={time():.6f}")
        filters = (f"--filter=container={container.name}", "--filter=event=kill")
        names = self._run_client("events", *period, *filters, "--format={{.Actor.Attributes.name}}")
        return container.name in names.split()  # the filter also matches longer names

    def _run_client(self, *args: str) -> str:
        return systemd.run(self.engine, *args, timeout_s=ANSWER_S)

    def _inspect(self) -> list[Any]:
        ids = self._ids()
        while ids:
            try:
                return list(json.loads(self._run_client("container", "inspect", *ids)))
            except Unfit:
                earlier_ids, ids = ids, self._ids()  # one may have been removed meanwhile
                if ids == earlier_ids:
                    raise
        return []

    def _ids(self) -> list[str]:
        command = self.command
        options = ("--all", f"--filter=label={LABEL}oneoff=False", f"--format={_LIST_FORMAT}")
        rows = [_ContainerRow(*line.split("\t")) for line in self._run_client("ps", *options).splitlines()]
        key = (command.args, command.working_folder, command.project, command.services, command.profiles)
        earlier = _STACK_MEMBERSHIP_CACHE.get(key, {})
        is_in_stack = {row.id: earlier[row.id] for row in rows if row.id in earlier}
        new = [row for row in rows if row.id not in is_in_stack and self._is_candidate(row)]
        if new and (config := ComposeConfig.of(command)):
            for row in rows:
                is_in_stack.setdefault(
                    row.id, row.project == config.project and row.service in config.services
                )
            new = []
        _STACK_MEMBERSHIP_CACHE[key] = is_in_stack
        matching = [row for row in new if self._matches_command(row)]
        self.uncertain = sorted(f"{row.project}/{row.service}" for row in new if row not in matching)
        return [row.id for row in rows if is_in_stack.get(row.id) or row in matching]

    def _is_candidate(self, row: _ContainerRow) -> bool:
        command = self.command
        if command.project:
            return row.project == command.project
        folders = (command.project_folder, os.path.realpath(command.project_folder))
        return os.path.normpath(row.folder) in folders and self._shares_file_with(row)

    def _matches_command(self, row: _ContainerRow) -> bool:
        """Return whether the unit's command alone shows that it starts this container."""
        command = self.command
        if row.project != (command.project or command.default_project):
            return False
        return row.service in command.services if command.services else not command.profiles

    def _shares_file_with(self, row: _ContainerRow) -> bool:
        """Return whether a container was created from one of this stack's Compose files.

        This distinguishes stacks in the same directory. Only base names are compared, because Compose 1
        records the paths as they were typed.
        """
        own = set(map(os.path.basename, self.command.files or _DEFAULT_FILES))
        return not own.isdisjoint(map(os.path.basename, row.files.split(",")))

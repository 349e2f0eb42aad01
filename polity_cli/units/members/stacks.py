"""Finds the containers of a stack by the labels that Compose gives them, and ends them."""

import json
import os
import time
from collections.abc import Mapping
from datetime import datetime
from typing import Any, NamedTuple

from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.units.members.compose_command import ComposeCommand
from polity_cli.units.members.containers import DOWN

LABEL = "com.docker.compose."
_ANSWER_S = 20.0
"""Enough for a busy engine. At systemd's socket, a client would wait for ever for a daemon that has died."""
_DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
_LISTED_LABELS = ("project", "project.working_dir", "project.config_files", "service")
_LIST_FORMAT = "\t".join(["{{.ID}}", *(f'{{{{.Label "{LABEL}{key}"}}}}' for key in _LISTED_LABELS)])


class StackContainer(NamedTuple):
    """What `docker inspect` says. `started_s` is by the wall clock."""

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
    def of(details: Mapping[str, Any]) -> "StackContainer":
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


class _Row(NamedTuple):
    id: str
    project: str
    folder: str
    files: str
    service: str


class Stack:
    """The containers that `compose up` makes for a command. Those of `compose run` are not among them.

    `projects` gathers the names that were found. The caller keeps it, because the folder may be a link
    that points elsewhere later.
    """

    def __init__(self, command: ComposeCommand, projects: set[str]) -> None:
        self.command = command
        self.engine = command.engine
        self.projects = projects

    def containers(self) -> list[StackContainer]:
        """Return the containers, also those that have ended. Raises Unfit."""
        try:
            return sorted(map(StackContainer.of, self._inspect()), key=lambda container: container.name)
        except (Unfit, ValueError, KeyError, TypeError) as error:
            name = self.command.project or self.command.project_folder
            raise Unfit(f"{self.engine} does not tell whether the stack {name} runs") from error

    def presence(self) -> str:
        """Return the status of a container in words; "" if none runs. Raises Unfit if that is unknown."""
        for container in self.containers():
            if not container.is_down:
                return f"the container {container.name} is {container.status}"
        return ""

    def end(self, *, kills: bool) -> None:
        """Ask the engine to stop or to kill the containers. Raises Unfit."""
        if names := [container.name for container in self.containers() if not container.is_down]:
            systemd.run(self.engine, "kill" if kills else "stop", *names)

    def was_stopped(self, container: StackContainer) -> bool:
        """Return whether the engine remembers that it has signalled a container. Raises Unfit."""
        if container.started_s > time.time():  # the clock was set back
            return False
        period = (f"--since={container.started_s:.6f}", f"--until={time.time():.6f}")
        filters = (f"--filter=container={container.name}", "--filter=event=kill")
        names = self._ask("events", *period, *filters, "--format={{.Actor.Attributes.name}}")
        return container.name in names.split()  # the filter also takes longer names

    def _ask(self, *words: str) -> str:
        return systemd.run(self.engine, *words, timeout_s=_ANSWER_S)

    def _inspect(self) -> list[Any]:
        ids = self._ids()
        while ids:
            try:
                return list(json.loads(self._ask("container", "inspect", *ids)))
            except Unfit:
                earlier_ids, ids = ids, self._ids()  # one may have been removed meanwhile
                if ids == earlier_ids:
                    raise
        return []

    def _ids(self) -> list[str]:
        command = self.command
        options = ("--all", f"--filter=label={LABEL}oneoff=False", f"--format={_LIST_FORMAT}")
        rows = [_Row(*line.split("\t")) for line in self._ask("ps", *options).splitlines()]
        if command.project:
            self.projects.add(command.project)
        else:
            rows = [row for row in rows if self._shares_file_with(row)]
            folders = (command.project_folder, os.path.realpath(command.project_folder))
            self.projects.update(row.project for row in rows if os.path.normpath(row.folder) in folders)
        return [row.id for row in rows if row.project in self.projects and command.covers(row.service)]

    def _shares_file_with(self, row: _Row) -> bool:
        """Tell apart the stacks of one folder. Version 1 notes the paths as they were typed."""
        own = set(map(os.path.basename, self.command.files or _DEFAULT_FILES))
        return not own.isdisjoint(map(os.path.basename, row.files.split(",")))

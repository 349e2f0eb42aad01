"""Asks Compose which project and services a command starts. The labels of containers do not tell that."""

import os
import re
from collections.abc import Mapping
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.units.members.compose_command import ComposeCommand, project_name, variables_in
from polity_cli.units.members.containers import REVIVING

ANSWER_S = 20.0
"""Enough for a busy machine. At systemd's socket, a client would wait for ever for a daemon that has died."""
_RESTART_POLICY = re.compile(rf"^(    restart|        condition): ['\"]?(any|{REVIVING})", re.MULTILINE)


class ComposeConfig(NamedTuple):
    project: str
    services: Mapping[str, str]
    """The settings of those that the command starts. All versions indent them alike."""

    @staticmethod
    def of(command: ComposeCommand) -> "ComposeConfig | None":
        """Return None if Compose cannot read its files, as on a standby without the disk."""
        try:
            text = systemd.run(
                *command.words,
                "config",
                timeout_s=ANSWER_S,
                folder=command.working_folder,
                environment=os.environ | dict(command.variables),
            )
        except Unfit:
            return None
        services = dict(re.findall(r"^  (\S+):\n((?:   .*\n|\n)*)", _block("services", text), re.MULTILINE))
        if not services:
            return None
        variables = variables_in(command.env_file)
        name = re.search(r"^name: (.+)", text, re.MULTILINE)  # version 1 prints none
        project = project_name(name[1] if name else variables.get("COMPOSE_PROJECT_NAME", ""))
        profiles = set(command.profiles or variables.get("COMPOSE_PROFILES", "").split(","))
        return ComposeConfig(
            command.project or project or command.default_project,
            {name: services.get(name, "") for name in _started(command, services, profiles)},
        )

    @property
    def with_restart_policy(self) -> list[str]:
        return [name for name, settings in self.services.items() if _RESTART_POLICY.search(settings)]


def _started(command: ComposeCommand, services: Mapping[str, str], profiles: set[str]) -> list[str]:
    names = list(command.services) or [name for name in services if _is_enabled(services[name], profiles)]
    if command.starts_dependencies:
        for name in names:  # the list grows
            for key in ("depends_on", "links"):
                names += [other for other in _entries(key, services.get(name, "")) if other not in names]
    return names


def _is_enabled(settings: str, profiles: set[str]) -> bool:
    own = _entries("profiles", settings)
    return not own or not profiles.isdisjoint([*own, "*"])


def _entries(key: str, settings: str) -> list[str]:
    """Return the items or keys of one setting of a service."""
    return re.findall(r"^(?: +- | {6})(\w[\w.-]*)", _block(key, settings, "    "), re.MULTILINE)


def _block(key: str, text: str, indent: str = "") -> str:
    found = re.search(rf"^{indent}{key}:\n((?:{indent}[ -].*\n|\n)*)", text, re.MULTILINE)
    return found[1] if found else ""

"""Asks Compose which project and services a command starts, because container labels do not show that."""

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.services.units.resources.compose_command import ComposeCommand, project_name
from polity_cli.services.units.resources.containers import AUTO_RESTART_POLICIES
from polity_cli.system import systemd

ANSWER_S = 20.0
"""The timeout for a client, long enough for a busy machine.

With socket activation, a client would otherwise wait forever for a daemon that has died.
"""
_RESTART_POLICY = re.compile(
    rf"^(    restart|        condition): ['\"]?(any|{AUTO_RESTART_POLICIES})", re.MULTILINE
)
_VARIABLES = Path(__file__).with_name("compose_variables.yaml").read_text(encoding="utf-8")


class ComposeConfig(NamedTuple):
    project: str
    services: Mapping[str, str]
    """The YAML settings of each service that the command starts. All Compose versions indent them alike."""

    @staticmethod
    def of(command: ComposeCommand) -> ComposeConfig | None:
        """Return the configuration, or None if Compose cannot read it, as on a standby without the disk."""
        try:
            config = _resolve(command)
        except Unfit:
            return None
        return config if config.services else None

    @property
    def with_restart_policy(self) -> list[str]:
        return [name for name, settings in self.services.items() if _RESTART_POLICY.search(settings)]


def _resolve(command: ComposeCommand) -> ComposeConfig:
    """Run `compose config`, which since Compose 2 prints only what `up` would start. Raises Unfit."""
    text = _config_text(command)
    services = dict(re.findall(r"^  (\S+):\n((?:   .*\n|\n)*)", _block("services", text), re.MULTILINE))
    project = _value("name", text)
    if project:
        names = list(services)
    else:  # Compose 1 prints every service, and no project name
        project, profiles = _variables_of_compose_1(command)
        names = _started_by_compose_1(command, services, set(command.profiles or profiles))
    if command.services and not command.starts_dependencies:
        names = list(command.services)
    return ComposeConfig(
        command.project or project_name(project) or command.default_project,
        {name: services[name] for name in names if name in services},
    )


def _config_text(command: ComposeCommand) -> str:
    """Return the output of `compose config`.

    The command's services are passed on, because they activate their profiles. Compose 1 rejects them.
    """
    if command.services:
        with suppress(Unfit):
            text = _run(command, *command.args, "config", *command.services)
            if _value("name", text):
                return text
    text = _run(command, *command.args, "config")
    if command.services and _value("name", text):
        raise Unfit(f"Compose cannot resolve the services {', '.join(command.services)}")
    return text


def _run(command: ComposeCommand, *args: str, stdin: str = "") -> str:
    environment = os.environ | dict(command.variables)
    return systemd.run(
        *args, timeout_s=ANSWER_S, folder=command.working_folder, environment=environment, stdin=stdin
    )


def _variables_of_compose_1(command: ComposeCommand) -> tuple[str, list[str]]:
    """Return the project name and the profiles that Compose 1 reads from `.env`. Raises Unfit."""
    if not os.path.isfile(command.env_file):
        return "", []
    options = ("--env-file", command.env_file, "--file", "-")
    text = _run(command, *command.program, *options, "config", stdin=_VARIABLES)
    label_indent = " " * 6
    return _value("project", text, label_indent), _value("profiles", text, label_indent).split(",")


def _started_by_compose_1(
    command: ComposeCommand, services: Mapping[str, str], profiles: set[str]
) -> list[str]:
    names = list(command.services) or [name for name in services if _is_enabled(services[name], profiles)]
    for name in names:  # the list grows
        names += sorted(_dependencies(services.get(name, "")).difference(names))
    return names


def _dependencies(settings: str) -> set[str]:
    """Return the services that this one depends on, links to, or shares volumes or a namespace with."""
    shared = [_value(key, settings, "    ") for key in ("network_mode", "ipc", "pid")]
    shared.append(_block("volumes_from", settings, "    "))
    owners = re.findall(r"(?:^|\s)service:([\w.-]+)", " ".join(shared))
    return {*_entries("depends_on", settings), *_entries("links", settings), *owners}


def _is_enabled(settings: str, profiles: set[str]) -> bool:
    own = _entries("profiles", settings)
    return not own or not profiles.isdisjoint([*own, "*"])


def _entries(key: str, settings: str) -> list[str]:
    """Return the items or keys of one setting of a service."""
    return re.findall(r"^(?: +- | {6})(\w[\w.-]*)", _block(key, settings, "    "), re.MULTILINE)


def _value(key: str, text: str, indent: str = "") -> str:
    match = re.search(rf"^{indent}{key}: (.+)", text, re.MULTILINE)
    return match[1].strip("'\"") if match else ""


def _block(key: str, text: str, indent: str = "") -> str:
    match = re.search(rf"^{indent}{key}:\n((?:{indent}[ -].*\n|\n)*)", text, re.MULTILINE)
    return match[1] if match else ""

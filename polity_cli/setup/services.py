"""Writes a node's files, and starts its services."""

import os
import shlex
from typing import NamedTuple

from polity_cli.client.connect import is_agent_up
from polity_cli.doctor.serf_unit import SERF_UNIT
from polity_cli.errors import Unfit
from polity_cli.setup.files import Changes
from polity_cli.setup.machine import AGENT_UNIT, Machine
from polity_cli.setup.node import NodeSetup
from polity_cli.system import files, systemd


class Steps(NamedTuple):
    """The arguments of `systemctl` for each service, and what to start by hand where a unit is missing."""

    serf: list[tuple[str, ...]]
    agent: list[tuple[str, ...]]
    by_hand: list[str]


def plan_steps(machine: Machine, node: NodeSetup, changes: Changes) -> Steps:
    steps = Steps([], [], [])
    serf, agent = machine.serf_unit, machine.agent_unit
    needs_start = machine.serf is None or changes.restarts_serf
    if serf is not None and (serf.pid or machine.serf is None):
        steps.serf.extend(_commands(SERF_UNIT, serf, needs_start))
    elif needs_start:
        command = shlex.join(["serf", "agent", f"-config-dir={machine.config.directory}"])
        steps.by_hand.append(
            command if machine.serf is None else f"{command}   # in place of the running Serf"
        )
    is_outdated = any(file.path == machine.paths.config for file in changes.files)
    if not node.has_agent:
        if agent is not None and (agent.pid or agent.is_enabled):
            steps.agent.append(("disable", "--now", AGENT_UNIT))
    elif agent is not None and not steps.by_hand:
        steps.agent.extend(
            _commands(AGENT_UNIT, agent, is_outdated or changes.restarts_serf or not agent.pid)
        )
    elif not is_agent_up(changes.settings, node.name):
        steps.by_hand.append("polity agent")
    elif is_outdated:
        steps.by_hand.append("polity agent   # in place of the running agent")
    return steps


def _commands(name: str, unit: systemd.Unit, needs_start: bool) -> list[tuple[str, ...]]:
    commands: list[tuple[str, ...]] = [] if unit.is_enabled else [("enable", name)]
    return [*commands, ("restart", name)] if needs_start else commands


def write_files(machine: Machine, changes: Changes) -> None:
    """Raises Unfit."""
    try:
        if not machine.is_foreign:
            os.makedirs(os.path.dirname(machine.paths.keyring), 0o755, exist_ok=True)  # also for the snapshot
        for file in changes.files:
            os.makedirs(os.path.dirname(file.path), 0o755, exist_ok=True)
            # A link may lead into a folder that configuration management keeps.
            path = os.path.realpath(file.path)
            if file.is_secret and os.path.exists(path):
                os.chmod(path, 0o600)
            files.replace(path, file.text.encode(), 0o600 if file.is_secret else 0o644)
    except OSError as error:
        raise Unfit(
            f"cannot write {error.filename or 'a file'}: {error.strerror}",
            hint="correct that, and run this command again",
        ) from None

"""Chooses the kind of a unit."""

from polity_cli.services.units.definition import is_mount
from polity_cli.services.units.resources.compose_command import ComposeCommand
from polity_cli.services.units.resources.containers import uses_engine
from polity_cli.services.units.resources.engines import DOCKER
from polity_cli.services.units.resources.kinds.container import ContainerKind
from polity_cli.services.units.resources.kinds.engine import EngineKind
from polity_cli.services.units.resources.kinds.interface import ResourceKind
from polity_cli.services.units.resources.kinds.mount import MountKind
from polity_cli.services.units.resources.kinds.service import ServiceKind
from polity_cli.services.units.resources.kinds.stack import StackKind
from polity_cli.system.systemd import State


def kind_of(name: str, state: State) -> ResourceKind:
    """Return the `ResourceKind` for a listed unit or a follower."""
    if is_mount(name):
        return MountKind(name)
    if name == DOCKER:
        return EngineKind(name)
    if uses_engine(state):
        return StackKind(name) if ComposeCommand.of(state) else ContainerKind(name)
    return ServiceKind(name)

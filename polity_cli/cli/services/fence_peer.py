"""Implements `polity service fence-peer`, the handler that DRBD runs when it loses its peer.

Users' DRBD configuration files contain the command's name, so it must not change.
"""

import os
import syslog
from contextlib import closing

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.options import Location
from polity_cli.core.client.client import Client
from polity_cli.services.units.managed_service import SupervisorCommand, service_of_role
from polity_cli.services.units.storage.mirror import handler
from polity_cli.services.units.storage.mirror.handler import Note

_PEER_IS_OUTDATED = 4
_REFUSED = 1


@click.command(hidden=True)
def fence_peer() -> int:
    """Exit with status 4 if this replica of $DRBD_RESOURCE may continue without its peer, otherwise 1."""
    resource = os.environ.get("DRBD_RESOURCE", "")
    try:
        refusal = _answer(resource)
    except Exception as error:  # noqa: BLE001 - DRBD would take polity's exit codes 3 to 7 for an answer
        refusal = f"{type(error).__name__}: {error}"
    text = (
        f"DRBD resource {resource} is not allowed to continue without its peer: {refusal}"
        if refusal
        else f"DRBD resource {resource} may continue without its peer"
    )
    syslog.syslog(syslog.LOG_WARNING, text)
    terminal.say(text)
    return _REFUSED if refusal else _PEER_IS_OUTDATED


def _answer(resource: str) -> str:
    note = Note.load(resource)
    service = service_of_role(note.role)
    command = SupervisorCommand.of(service.command() if service else [])
    location = Location(*(command.value(name.replace("_", "-")) for name in Location._fields))
    with closing(Client(location.settings())) as client:
        return handler.answer(client, note if service else note._replace(role=""))

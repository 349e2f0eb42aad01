"""Adds a note to `polity who` and `polity log` if a service has yet to stop on its previous node."""

from polity_cli.cli.common.terminal import printable
from polity_cli.core.client.session import Session
from polity_cli.core.operations.work_locks import blocking_node
from polity_cli.system.clock import Deadline


def note_on_block(session: Session, seat: str, holder: str | None, deadline: Deadline) -> str:
    if node := blocking_node(session, seat, holder, deadline):
        return printable(f"{seat} can start only when it has stopped on {node}; see `polity status`")
    return ""

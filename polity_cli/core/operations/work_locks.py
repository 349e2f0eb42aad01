"""Checks whether a role is blocked because its service may still be running on another node."""

from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations import own_voter
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import PolityError
from polity_cli.system.clock import Deadline


def blocking_node(session: Session, seat: str, holder: str | None, deadline: Deadline) -> str | None:
    """Return the other node that has the seat's work lock, if that is known.

    Most roles have no such lock, so the voters are asked only if this node's ledger suggests a block.
    """
    with suppress(PolityError):
        seems_blocked = own_voter.confirmed(session, lock_of(seat)).holder not in (None, holder)
        if seems_blocked or own_voter.is_unreadable(session):
            node = session.tenure_of(lock_of(seat), deadline=deadline.within(ANSWER_S)).holder
            return None if node == holder else node
    return None

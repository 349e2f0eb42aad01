"""Filters Serf queries on a node that has no voter tag and is not on the voter list.

Queries reach every node, but only the voters' replies count. A non-voter therefore ignores a message unless
it may be addressed to it. To the sender this looks like a lost message, which is always safe.
"""

from functools import lru_cache

from polity_cli.core.consensus import messages as m
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import voter_list_codec


def is_listed(ledger: Ledger) -> bool:
    """Return whether the ledger's voter is on the ledger's current voter list."""
    me = ledger.me()
    data = ledger.record(me.digest) if me.polity != m.NO_POLITY else None
    return data is not None and me.voter in _voters_of(data)


@lru_cache(maxsize=1)
def _voters_of(record: bytes) -> frozenset[bytes]:
    return frozenset(e.voter for e in voter_list_codec.decode_record(record).voters)


def respond(ledger: Ledger, message: m.Message, serial_entries: bytes) -> bytes | None:
    """Like `handler.respond`, for a non-voter. Returns None if the node should not reply.

    `serial_entries` holds the ledger serial numbers that came with the message, which reveal a rollback.
    """
    match message:
        case m.Offer(chosen=True) | m.Delta(chosen=True):
            # This voter list is committed. Process it, but reply only if this node is then a voter.
            reply = handler.respond(ledger, message, serial_entries)
            return reply if is_listed(ledger) else None
        case m.Offer() | m.Delta() | m.Fetch() | m.AskQueue() | m.AskExcerpt():
            # Leave proposed voter lists and requests for data to the voters.
            return None
        case m.Announce() | m.AskEnd():  # Serf delivers an `AskEnd` only to the node that it names
            is_for_me = True
        case _:
            # A bootstrap or a newer voter list may include this node. A refusal makes the sender offer it.
            is_for_me = message.polity == m.NO_POLITY or shows_newer_record(ledger, message)
    return handler.respond(ledger, message, serial_entries) if is_for_me else None


def shows_newer_record(ledger: Ledger, message: m.Message) -> bool:
    """Return whether the sender of the message has a newer voter list that this node could switch to."""
    if isinstance(message, m.Offer | m.Delta | m.Fetch | m.QueueQuery | m.AskEnd):
        return False
    me = ledger.me()
    return me.polity in (m.NO_POLITY, message.polity) and message.epoch > me.epoch

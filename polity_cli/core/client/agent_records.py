"""Reads the voter lists of chosen nodes, over direct connections only.

Unlike a roll call, this reaches spares and non-voters of any version, and starts no Serf handlers.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress

from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.epochs import RecordFetch
from polity_cli.core.consensus.messages import Fetch, Page
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.core.wire.frames import MAX_BYTES
from polity_cli.system.clock import Deadline, random_bytes

type SendToAgents = Callable[[Collection[str], bytes, Deadline], Iterator[tuple[str, bytes]]]
"""Sends a message to the agents of some nodes, and yields their replies."""


def first_pages(send: SendToAgents, nodes: Collection[str], deadline: Deadline) -> Iterator[tuple[str, Page]]:
    """Yield each node that answers, with the first page of its voter list."""
    return _pages(send, nodes, Fetch(random_bytes(ID_BYTES), b"", 0), deadline)


def whole_record(send: SendToAgents, node: str, first: Page, deadline: Deadline) -> VoterList | None:
    """Return the voter list that begins with this page from `node`, or None if it cannot be read."""
    with suppress(codec.Garbled):
        result = RecordFetch(first.attempt, first.digest).take(first, voter_list_codec)
        while isinstance(result, RecordFetch) and result.pages:
            page = dict(_pages(send, [node], result.message, deadline)).get(node)
            result = None if page is None else result.take(page, voter_list_codec)
        if isinstance(result, VoterList):
            return result
    return None


def _pages(
    send: SendToAgents, nodes: Collection[str], fetch: Fetch, deadline: Deadline
) -> Iterator[tuple[str, Page]]:
    for node, data in send(nodes, codec.encode(fetch), deadline):
        with suppress(codec.Garbled):
            if isinstance(page := codec.decode_reply(data, MAX_BYTES), Page):
                yield node, page

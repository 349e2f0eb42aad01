"""Checks whether a node is reachable right now. Serf shows a dead node as alive for several seconds."""

from polity_cli.core.client.session import Session
from polity_cli.serf.types import Ack
from polity_cli.system.clock import Deadline

_PING_S = 1.5
"""The timeout of one ping. It is enough time for gossip to reach one node out of a hundred."""
_PINGS = 2
"""The number of attempts. A ping and its acknowledgement travel by UDP, so one of them can be lost."""


def is_unreachable(session: Session, node: str, deadline: Deadline) -> bool:
    """Return whether the Serf agent on a node ignores repeated pings. Raises SerfError.

    The Serf agent answers by itself, so this does not depend on what else runs there. The result is False if
    there is too little time to find out.
    """
    for _ in range(_PINGS):
        if deadline.left_s() < _PING_S or session.stop.is_set():
            return False
        records = session.serf.query("_serf_ping", filter_nodes=[node], request_ack=True, timeout_s=_PING_S)
        if any(isinstance(record, Ack) and record.node == node for record in records):
            return False
    return True

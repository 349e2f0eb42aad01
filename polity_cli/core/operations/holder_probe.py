"""Asks whether polity still answers on a holder's node, and tells silence from a question that was not sent.

The probe is subject to the throttle of `transport/serf_fallback.py`. If it bypassed that, the candidates of a
large cluster would flood Serf.
"""

from polity_cli.core.client.session import Session
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.system.clock import Deadline


def probe_holder(session: Session, role: str, holder: str, deadline: Deadline) -> bool | None:
    """Return whether the holder answers, or None if Serf had no room for the query."""
    if session.leases.ended(role, holder, deadline=deadline.within(ANSWER_S)) is not None:
        return True
    network = session.connections.network
    if not network.was_throttled:
        return False
    if not network.has_queried:
        return None
    return _answers_late(session, holder, deadline.within(ANSWER_S))


def _answers_late(session: Session, holder: str, deadline: Deadline) -> bool:
    """Wait for the answer to a query that was sent late. A new probe would only be delayed again."""
    while deadline.left_s() and not session.stop.is_set():
        received = session.voters.listen(deadline.at_s)
        if received is not None and received.node == holder:
            return True
    return False

"""Reads what a transfer needs to know about its target.

A node's absence from the queue shows that it is no standby only if a quorum and its own voter confirm that.
"""

from polity_cli.core.client.session import Session
from polity_cli.core.operations.reports import NOW_S
from polity_cli.core.operations.waiters import is_queued
from polity_cli.errors import NoQuorum
from polity_cli.monitoring.view.queues import read_queue_view
from polity_cli.monitoring.view.reader import read_view
from polity_cli.monitoring.view.view import View
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.waits import waiting_for

STANDBY_WAIT_S = 3.0
"""How long a run that was started just before the transfer may take to enter the queue."""
_POLL_S = 0.25
"""The interval between polls, each of which may query all voters."""
_QUERY_TIMEOUT_S = 2.0
"""The query timeout, which is long enough for a hook."""


def read_target(session: Session, seat: str, node: str, deadline: Deadline, *, wait_s: float) -> View:
    """Return a view of a seat and of the target `node`. Raises NoQuorum, SerfError.

    A standby that was started just before the transfer gets `wait_s` to join the queue.
    """
    if wait_s:
        _await_queue_entry(session, seat, node, deadline.within(min(wait_s, deadline.left_s() / 2)))
    return read_view(session, [seat], target=node, fresh_s=NOW_S, deadline=deadline)


@waiting_for("the target to stand by")
def _await_queue_entry(session: Session, seat: str, node: str, deadline: Deadline) -> None:
    view = read_queue_view(session, seat, deadline.within(_QUERY_TIMEOUT_S))
    while view.queues and node not in view.places(seat):
        sleep(min(_POLL_S, deadline.left_s()))
        if not deadline.left_s():
            return
        view = read_queue_view(session, seat, deadline.within(_QUERY_TIMEOUT_S))


def may_be_unqueued_standby(session: Session, view: View, seat: str, node: str, deadline: Deadline) -> bool:
    """Return whether a node that is not in the view's queue may still be a standby. Raises SerfError."""
    try:
        for name in view.names_of(seat):
            if is_queued(session, name, node, deadline.within(_QUERY_TIMEOUT_S)) is not False:
                return True
        # `older_s` shows that a voter change had no room for all leases, and it drops queue entries first.
        return any(lease.older_s for lease in session.leases.latest(seat, deadline=deadline))
    except NoQuorum:
        return True

"""Reads what a transfer needs to know about its target.

Standbys of older versions do not join the queue. A node's absence from the queue therefore proves nothing,
unless both its voter and the role's recent holders run a current version.
"""

from collections.abc import Sequence
from itertools import zip_longest

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.tenure import LEASED, PAUSED
from polity_cli.core.operations.reports import NOW_S
from polity_cli.core.operations.waiters import is_queued
from polity_cli.errors import NoQuorum
from polity_cli.monitoring.view.queues import read_queue_view
from polity_cli.monitoring.view.reader import read_view
from polity_cli.monitoring.view.view import View
from polity_cli.roles.run.reasons import is_requested_move
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.waits import waiting_for

STANDBY_WAIT_S = 3.0
"""How long a run that was started just before the transfer may take to enter the queue."""
_POLL_S = 0.25
"""The interval between polls, each of which may query all voters."""
_QUERY_TIMEOUT_S = 2.0
"""The query timeout, which is long enough for a hook.

Voters of earlier versions never respond, and so delay the transfer by this much.
"""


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
        if any(lease.older_s for lease in session.leases.latest(seat, deadline=deadline)):
            return True
        log = session.tenures(seat, current=view.tenure(seat), deadline=deadline)
    except NoQuorum:
        return True
    return _may_have_old_version_run(log, node)


def _may_have_old_version_run(log: Sequence[HistoryEntry], node: str) -> bool:
    """Return whether an earlier version may have held the role since a run on `node` last held it."""
    for entry, before in zip_longest(log, log[1:]):
        assert entry is not None
        if entry.claim.startswith(LEASED):
            if entry.holder == node and not is_requested_move(entry, before):
                return False  # the run on `node` marked this claim itself, so it is a current version
        elif entry.holder not in (None, PAUSED) and not entry.is_rescued:
            # Earlier versions do not mark claims as LEASED. A move is no evidence, as no run made its claim.
            is_moved = entry.is_transfer and (before is None or before.holder != entry.holder)
            if not is_moved:
                return True
    return False

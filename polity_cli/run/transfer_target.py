"""Finds out before a transfer whether a run on the new holder will carry the work on.

Runs of earlier versions stand by without a place in the queue. So a missing place proves nothing unless the
node's voter and the role's latest runs are of this version.
"""

from collections.abc import Sequence
from enum import Enum
from itertools import zip_longest
from time import sleep

from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.client.waiters import is_queued, queue_of
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.tenure import LEASED, PAUSED, Tenure
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline

_ARRIVAL_S = 3.0
"""How long a run that was started just before the transfer may take to enter the queue."""
_POLL_S = 0.25
"""Each poll may be a query to all voters."""
_ANSWER_S = 2.0
"""Enough for a hook. Voters of earlier versions never answer, and the transfer waits meanwhile."""


class WaiterPresence(Enum):
    PRESENT = "a run stands by on the node"
    ABSENT = "no run stands by there"
    UNKNOWN = "no run of this version is known to stand by there"


def standby_on(session: Session, role: str, tenure: Tenure, node: str, deadline: Deadline) -> WaiterPresence:
    """Return whether a run on `node` waits for the role, which a run holds in `tenure`. Raises SerfError."""
    base, number = split_seat(role)
    names = (role, base) if number > 1 else (role,)  # a run that waits for any seat is in the role's queue
    try:
        if _enters_queue_soon(session, names, node, deadline):
            return WaiterPresence.PRESENT
        # One voter may have missed the place: it has restarted, or is new and the change had no room for it.
        for name in names:
            is_known = is_queued(session, name, node, _soon(deadline))
            if is_known is None:
                return WaiterPresence.UNKNOWN
            if is_known:
                return WaiterPresence.PRESENT
        # A change of the electorate that could not name all leases has dropped the places too.
        if any(lease.older_s for lease in session.leases(role, deadline=deadline)):
            return WaiterPresence.UNKNOWN
        log = session.tenures(role, current=tenure, deadline=deadline)
    except NoQuorum:
        return WaiterPresence.UNKNOWN
    return WaiterPresence.UNKNOWN if _may_have_earlier_run(log, node) else WaiterPresence.ABSENT


def _enters_queue_soon(session: Session, roles: Sequence[str], node: str, deadline: Deadline) -> bool:
    """Return whether one voter shows a place of `node`, now or in a moment."""
    patience = deadline.within(min(_ARRIVAL_S, deadline.left_s() / 2))
    while True:
        answers = [queue_of(session, role, deadline=_soon(deadline)) for role in roles]
        queues = [queue for queue in answers if queue is not None]
        if any(place.node == node for queue in queues for place in queue.places):
            return True
        if not queues or not patience.left_s():
            return False
        sleep(min(_POLL_S, patience.left_s()))


def _soon(deadline: Deadline) -> Deadline:
    return deadline.within(_ANSWER_S)


def _may_have_earlier_run(log: Sequence[HistoryEntry], node: str) -> bool:
    """Whether a run of an earlier version may have held the role, and no run on `node` has held it since."""
    for entry, before in zip_longest(log, log[1:]):
        assert entry is not None
        if entry.claim.startswith(LEASED):
            if entry.holder == node:
                return False
        elif entry.holder not in (None, PAUSED) and not entry.is_rescued:
            is_moved = entry.is_transfer and (before is None or before.holder != entry.holder)
            if not is_moved:
                return True
    return False

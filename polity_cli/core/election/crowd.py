"""Keeps most candidates of a large cluster out of the voters' queues while a few of them fill a role.

A winner needs up to twenty round trips, and each would wait behind the requests of all losers. The first
turns therefore go ahead, and the late ones wait for the announcement of their result. This only delays
requests, so a wrong guess cannot change who may win.
"""

import hashlib
from collections.abc import Callable, Collection
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.client.vacancy_probe import VacancyProbe
from polity_cli.core.consensus.messages import Announce
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.election.timing import EARLY_TURNS_S, OBSERVE_EVERY_S
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.gate import leave_gate
from polity_cli.core.transport.slow_agent import FEW_NODES
from polity_cli.errors import LedgerError
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline
from polity_cli.system.waits import waiting_for

PRESENT = MemberStatus.ALIVE, MemberStatus.LEAVING
"""The statuses of a node that is not gone."""
_ROUND_TRIPS_TO_WIN = 20
_LONGEST_WAIT_S = 30.0
"""A request that has spanned an outage says little about the queues, however much time the command has."""


def nodes_ahead(node: str, present: Collection[str], role: str) -> int:
    """Return how many nodes have their turn before `node`.

    A node does not know which others compete, so every node has a turn. The order is a shuffle that depends
    on the role. In the order of their names, a group such as web1 to web50 could get only the late turns,
    which are close together.
    """
    own = _shuffle_key(role, node)
    return sum(_shuffle_key(role, other) < own for other in present)


def _shuffle_key(role: str, node: str) -> bytes:
    return hashlib.sha256(f"{role} {node}".encode(errors="surrogateescape")).digest()


def late_place(session: Session, seat: str) -> int:
    """Return `nodes_ahead` if this node has a late turn in a large cluster, and otherwise 0."""
    present = [node.name for node in session.last_members or session.members() if node.status in PRESENT]
    ahead = nodes_ahead(session.node, present, seat) if len(present) > FEW_NODES else 0
    return ahead if ahead >= len(EARLY_TURNS_S) else 0


def give_way_if_busy(session: Session, seat: str, left_s: float, is_news: Callable[[Tenure], bool]) -> bool:
    """Wait for news if this node has a late turn, and its latest request was held up in a queue.

    The wait ends in any case, because the nodes ahead may not compete. It leaves half of `left_s` for this
    node's own requests. Returns whether it has waited.
    """
    if not session.queue_s or not (place := late_place(session, seat)):
        return False
    leave_gate(session)
    deadline = Deadline(min(min(place, _ROUND_TRIPS_TO_WIN) * session.queue_s, left_s / 2, _LONGEST_WAIT_S))
    with waiting_for("its turn, because the voters are busy"):
        while not is_news(own_voter.confirmed(session, seat)) and round(deadline.left_s(), 3):
            if session.stop.wait(min(OBSERVE_EVERY_S, deadline.left_s())):
                break
    return True


def store_missed_news(session: Session, seat: str, probe: VacancyProbe) -> None:
    """Store the tenure that `probe` has found, so that an outdated ledger does not delay the next run too.

    A quorum has shown it to be chosen, so this is the same as a late announcement.
    """
    voter_list = session.voter_list()
    found = probe.register_of(seat, voter_list)
    if found is not None and found.tenure.term > own_voter.confirmed(session, seat).term:
        news = Announce(voter_list.polity, voter_list.epoch, seat, found.accepted, found.tenure)
        with suppress(LedgerError):  # the election does not depend on it
            own_voter.store(session, news)

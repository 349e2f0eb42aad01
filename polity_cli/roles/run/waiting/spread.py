"""Orders standbys in advance, so that the services of a failed node are spread over several nodes.

The first standby of a service (its *successor*) computes the load that each standby would have if the holder
failed: its own services, plus those of the holder for which it is first in line. If a standby with the same
priority would have at least two fewer, the successor moves to the end of the queue.

A failover to the successor does not change these counts. When a node fails or is drained, the queues are
therefore already in the right order, and nothing has to be decided. Like the queue itself, this has no effect
on safety.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.config.failover import MAX_PRIORITY
from polity_cli.core.consensus.drain_marks import roles_in
from polity_cli.core.consensus.names import known_as
from polity_cli.core.consensus.places import Place, RoleQueue
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse, uses_in
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.operations.seats import role_of_seat
from polity_cli.core.operations.waiters import queue_of, tenures_in_ledger
from polity_cli.errors import NoQuorum
from polity_cli.roles.run.waiting.seats import LONGEST_SLEEP_S, MIN_LEASE_QUERY_INTERVAL_S, Seats
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, backoff_s, monotonic
from polity_cli.system.log import logger

_LOCAL_RECOMPUTE_S = 30.0
"""How often to recompute the load, because a standby is not notified when other services move."""
_QUORUM_RECOMPUTE_S = 120.0
"""The interval on a node that has to query the voters."""
_MIN_MOVE_INTERVAL_S = 5.0
"""The minimum time between moves, so that standbys whose ledgers disagree do not swap places rapidly."""


def priority_of(node: str, configured: int, preferred_node: str, *, is_unfit: bool = False) -> int:
    """Return a node's queue priority. The preferred node is first, and `unfit` nodes are last."""
    if is_preferred_node(node, preferred_node) and not is_unfit:
        return 0
    priority = configured + 1 if preferred_node else configured
    return priority + MAX_PRIORITY + 1 if is_unfit else priority


def is_preferred_node(node: str, preferred_node: str) -> bool:
    return known_as(preferred_node, [node]) == node


def services_in(tenures: Mapping[str, Tenure]) -> dict[str, Tenure]:
    """Return the seats of all services in a list of registers."""
    uses = uses_in(tenures)
    services = {role for role, use in uses.items() if use.kind is Kind.SERVICE}
    return {
        seat: tenure for seat, tenure in roles_in(tenures).items() if role_of_seat(seat, uses) in services
    }


class CandidateQueue(NamedTuple):
    """The nodes that can take over a seat, in order. `last_ticket` increases when the queue changes."""

    seat: str
    standbys: Sequence[str]
    last_ticket: int


def balanced_successors(
    candidate_queues: Collection[CandidateQueue], own_services: Mapping[str, int]
) -> dict[str, str]:
    """Return the best first standby for each seat of one holder. `own_services` is each node's current load.

    All standbys compute the same result, so only as many move back as necessary. The most recently changed
    queues are adjusted first, because their standbys have just been woken by a notification.
    """
    successors = {candidates.seat: candidates.standbys[0] for candidates in candidate_queues}
    load = Counter(own_services) + Counter(successors.values())
    newest_first = sorted(candidate_queues, key=lambda candidates: (-candidates.last_ticket, candidates.seat))
    has_changed = True
    while has_changed:
        has_changed = False
        for seat, standbys, _ in newest_first:
            least_loaded = min(standbys, key=load.__getitem__)
            if load[successors[seat]] - load[least_loaded] >= 2:
                load[successors[seat]] -= 1
                load[least_loaded] += 1
                successors[seat] = least_loaded
                has_changed = True
    return successors


class StandbyBalancer:
    """Decides whether the first standby of `role` should move to the end of the queue."""

    def __init__(self, role: str) -> None:
        self.wake_at_s = inf
        """When to call again. Infrequent checks wait until the run wakes up for another reason."""
        self._role = role
        self._last_queue_state: object = None
        self._computations = 0
        """The number of load computations since the role or its queue last changed."""
        self._compute_at_s = inf
        self._moved_back_s = -inf
        self._holders: dict[str, str | None] = {}

    def should_step_back(self, session: Session, seats: Seats) -> bool:
        """Return whether another standby should be first in the queue. Raises SerfError, LedgerError."""
        queue = seats.queue
        if queue is None or seats.position.ahead or not _is_standing_by(seats, queue, session.node):
            self._last_queue_state = None
            self.wake_at_s = inf
            return False
        self._note_change(queue, is_local=seats.is_local)
        if monotonic() < self._compute_at_s:
            return False
        successor = self._compute_successor(session)
        if successor == session.node:
            return False
        logger.debug(
            "%s: moving to the end of the queue, because %s has fewer services", self._role, successor
        )
        self._moved_back_s = monotonic()
        return True

    def _note_change(self, queue: RoleQueue, *, is_local: bool) -> None:
        """Schedule a load computation after a change, with a delay if it requires querying the voters."""
        seen = queue.tenure.term, queue.last_ticket, queue.places
        if seen == self._last_queue_state:
            return
        self._last_queue_state = seen
        self._computations = 0
        settled_s = monotonic() if is_local else monotonic() + MIN_LEASE_QUERY_INTERVAL_S
        self._compute_at_s = max(settled_s, self._moved_back_s + _MIN_MOVE_INTERVAL_S)
        self.wake_at_s = self._compute_at_s

    def _compute_successor(self, session: Session) -> str:
        """Return the node that should be first in the queue, and schedule the next load computation."""
        deadline = Deadline(
            MIN_LEASE_QUERY_INTERVAL_S
        )  # Keep this short, because the holder may die in the meantime.
        tenures = tenures_in_ledger(session, deadline)
        self._computations += 1
        delay_s = (
            _QUORUM_RECOMPUTE_S
            if tenures is None
            else backoff_s(self._computations, MIN_LEASE_QUERY_INTERVAL_S, _LOCAL_RECOMPUTE_S)
        )
        self._compute_at_s = monotonic() + delay_s
        self.wake_at_s = self._compute_at_s if delay_s < LONGEST_SLEEP_S else inf
        if tenures is not None:
            return self._best_successor(session, tenures, deadline)
        if session.has_agent:  # this many queries would overload hooks
            with suppress(NoQuorum):
                return self._best_successor_by_quorum(session, deadline)
        return session.node

    def _best_successor_by_quorum(self, session: Session, deadline: Deadline) -> str:
        """Return the best successor according to a quorum.

        Reading each queue costs a query, so the queues are read only after a change.
        """
        tenures = read_active(session, deadline)
        before = self._holders
        self._holders = {seat: tenure.holder for seat, tenure in services_in(tenures).items()}
        if self._computations > 1 and self._holders == before:
            return session.node
        return self._best_successor(session, tenures, deadline)

    def _best_successor(self, session: Session, tenures: Mapping[str, Tenure], deadline: Deadline) -> str:
        services = services_in(tenures)
        if self._role not in services or len(services) == 1:
            return session.node
        holder = services[self._role].holder
        seats = [
            seat
            for seat, tenure in services.items()
            if tenure.holder == holder and not tenures.get(lock_of(seat), VACANT).is_pinned
        ]
        candidate_queues = _candidate_queues(session, holder, seats, uses_in(tenures), deadline)
        own_services = Counter(tenure.holder for tenure in services.values() if tenure.holder)
        return balanced_successors(candidate_queues, own_services).get(self._role, session.node)


def _is_standing_by(seats: Seats, queue: RoleQueue, node: str) -> bool:
    """Return whether a run on another node holds the role, and no failover is due."""
    return queue.tenure.kind.expires and queue.tenure.holder != node and not seats.all[0].is_open


def _candidate_queues(
    session: Session, holder: str | None, seats: list[str], uses: Mapping[str, RoleUse], deadline: Deadline
) -> list[CandidateQueue]:
    """Return the candidates for each of these seats of `holder`, omitting seats that have none."""
    queues = {}
    for seat in seats:
        role = role_of_seat(seat, uses)
        queues[seat] = queue_of(session, role, deadline=deadline) or RoleQueue()
    nodes = {place.node for queue in queues.values() for place in queue.places}
    alive = {node for node, status in session.status_of(nodes).items() if status == MemberStatus.ALIVE}
    candidate_queues = []
    for seat, queue in queues.items():
        places = [place for place in queue.places if place.node in alive and place.node != holder]
        if seat not in uses or uses[seat].seats > 1:
            places = places[:1]  # the queue serves several holders, so it keeps its order
        if places:
            candidate_queues.append(CandidateQueue(seat, _top_priority_nodes(places), queue.last_ticket))
    return candidate_queues


def _top_priority_nodes(places: Sequence[Place]) -> list[str]:
    return [place.node for place in places if place.priority == places[0].priority]

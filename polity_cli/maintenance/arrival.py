"""Watches a service that a drain or a transfer has moved, until it is up and has stayed up for a moment.

The new holder's report says whether the service is up. On a node that has never reported the service, as one
with a hook, a lease that lasts for that moment must do.
"""

from collections.abc import Collection
from itertools import pairwise
from math import inf
from time import monotonic

from polity_cli.client.reports import read_reports
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.client.waiters import queue_of, waiting_nodes
from polity_cli.consensus.tenure import VACANT, Tenure
from polity_cli.consensus.work_locks import lock_of
from polity_cli.hints import WAIT_LONGER
from polity_cli.maintenance.patience import Obstacle, blocked, soon
from polity_cli.run.reasons import ending_of
from polity_cli.run.takeover import FIRST_LEASE_S
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline
from polity_cli.wire.report import LONGEST_START_S, STEADY_S, Phase, WorkReport

REJOIN_S = 45.0
"""A standby leaves its queue when it sees the mark. It is back this long after a step back (`DrainWatch`)."""
_WAIT_FOR_START = WAIT_LONGER + ". `polity status` shows how far the service is"


class Arrival:
    """The terms of `seat` after `term`, in which one of the `candidates` should bring the service up.

    `reporting` are nodes that are known to report the service. All properties are as of the last `look`.
    """

    def __init__(
        self, seat: str, term: int, candidates: Collection[str], reporting: Collection[str] = ()
    ) -> None:
        self.seat = seat
        self.tenure = VACANT
        self.is_up = False
        self.is_steady = False
        """Whether the service has been up for long enough."""
        self.ends: list[tuple[str, str]] = []
        """Node and cause of each start that has not lasted, newest first."""
        self.after_term = term
        self._candidates = set(candidates)
        self._reporting = set(reporting)
        self._hangs = False
        self._leased_since_s = inf
        self._up_by: Deadline | None = None
        """Runs only once the earlier work is gone: a slow stop says nothing against the new holder."""
        self._start_by = Deadline(2 * FIRST_LEASE_S)

    @property
    def failure(self) -> str:
        """Why the service will not come up; "" while it may."""
        if self._start_by.left_s() and not self._hangs and not self._is_out_of_candidates():
            return ""
        latest_causes = dict(reversed(self.ends))
        causes = "; ".join(f"on {node}, {why}" for node, why in latest_causes.items())
        return causes or "no standby has started it"

    def _is_out_of_candidates(self) -> bool:
        """Return whether each candidate has failed, or some have failed so often that others get no turn."""
        failed = {node for node, _ in self.ends}
        is_first_try = self.tenure.holder is not None and self.tenure.holder not in failed
        if not failed or is_first_try:
            return False
        if self._candidates <= failed and not self.is_up:
            return True
        return len(self.ends) > 2 * len(self._candidates)

    @property
    def doubt(self) -> str:
        """A warning if only a lease speaks for the service, and else ""."""
        node = self.tenure.holder
        if node in self._reporting or self.tenure.is_paused:
            return ""
        return f"{node} has started {self.seat}, but sends no report, so nobody has seen the service up"

    def look(self, session: Session) -> Obstacle | None:
        """Return an obstacle unless the service has stayed up, or is paused. Raises PolityError."""
        tenure = session.tenure_of(self.seat, deadline=soon())
        if tenure.term != self.tenure.term:
            self._enter(session, tenure)
        up_s = inf if tenure.is_paused else self._up_s(session, tenure)
        self.is_up = up_s is not None
        self.is_steady = up_s is not None and up_s >= STEADY_S
        if self.is_steady:
            return None
        if self.is_up:
            return Obstacle(f"checking that {self.seat} stays up on {tenure.holder}", _WAIT_FOR_START)
        lock = session.tenure_of(lock_of(self.seat), deadline=soon())
        if lock.holder is not None and lock.holder != tenure.holder:
            self._up_by = None
            return blocked(self.seat, lock.holder)
        where = f" on {tenure.holder}" if tenure.holder else ""
        return Obstacle(f"{self.seat} is not up yet{where}", _WAIT_FOR_START)

    def _enter(self, session: Session, tenure: Tenure) -> None:
        """Begin to watch a new term."""
        self.ends = self._read_ends(session, tenure)
        self.tenure = tenure
        self._hangs = False
        self._leased_since_s = inf
        self._up_by = None
        self._start_by = Deadline(2 * FIRST_LEASE_S)

    def _up_s(self, session: Session, tenure: Tenure) -> float | None:
        """Return for how long the service has been up, or None if it is not."""
        node = tenure.holder
        if node is None or tenure.term <= self.after_term:
            return None
        leases = session.leases(self.seat, deadline=soon())
        if any(lease.left_s or lease.older_s for lease in leases):
            # The start is under way, or waits for the earlier holder.
            self._start_by = Deadline(2 * FIRST_LEASE_S)
        running = [work for work in self._work_on(session, node) if work.is_running]
        if running:
            self._reporting.add(node)
        if not any(lease.term == tenure.term and lease.left_s for lease in leases):
            return None
        self._note_if_hanging(node, running)
        if node not in self._reporting:
            return self._leased_s(session, node)
        of_tenure = [work for work in running if work.seat == self.seat and work.term == tenure.term]
        return max((work.phase_s for work in of_tenure if work.phase == Phase.UP), default=None)

    def _note_if_hanging(self, node: str, running: Collection[WorkReport]) -> None:
        if self._up_by is None:
            self._up_by = Deadline(LONGEST_START_S)
        is_starting = any(work.phase == Phase.STARTING for work in running)
        if is_starting and not self._up_by.left_s() and not self._hangs:
            self._hangs = True
            self.ends.insert(0, (node, f"it is not up after {LONGEST_START_S // 60} min"))

    def _leased_s(self, session: Session, node: str) -> float | None:
        """Return for how long a node without a report has had its lease, or None if it is not alive."""
        self._leased_since_s = min(self._leased_since_s, monotonic())
        leased_s = monotonic() - self._leased_since_s
        return leased_s if session.status_of([node]).get(node) == MemberStatus.ALIVE else None

    def _read_ends(self, session: Session, tenure: Tenure) -> list[tuple[str, str]]:
        """Return `ends` by the role's log. A person's recall, or another drain, counts against no node."""
        log = session.tenures(self.seat, current=tenure, deadline=soon())
        ends = [
            (run.holder, end.reason)
            for end, run in pairwise(log)
            if run.holder and run.term > self.after_term and not ending_of(end.reason).is_withdrawn
        ]
        # The log cuts a cause short.
        whole = {node: work.failure for node in dict(ends) for work in self._work_on(session, node)}
        return [(node, whole.get(node) or reason) for node, reason in ends]

    def _work_on(self, session: Session, node: str) -> list[WorkReport]:
        reports = read_reports(session, [node], roles={self.seat, split_seat(self.seat)[0]}, fresh_s=None)
        return [work for report in reports.values() for work in report.work]


class Return:
    """Brings a service back to `node` after its arrival has failed. A run must stand by there in time."""

    def __init__(self, failed: Arrival, node: str) -> None:
        self._node = node
        self._seat = failed.seat
        self._failed_on = {failed_node for failed_node, _ in failed.ends}
        self._stand_by_deadline = Deadline(REJOIN_S)
        self._arrival = Arrival(failed.seat, failed.tenure.term - 1, [node])

    @property
    def outcome(self) -> str:
        """A sentence that says whether the service is up again."""
        if not self._is_back:
            return f"{self._seat} is NOT up again yet"
        return self._arrival.doubt or f"{self._seat} is up again on {self._arrival.tenure.holder}"

    @property
    def _is_back(self) -> bool:
        """Whether the service is up on its former node, or has stayed up on another."""
        arrival = self._arrival
        is_up = arrival.is_steady or (arrival.is_up and arrival.tenure.holder == self._node)
        return is_up and not arrival.tenure.is_paused

    def look(self, session: Session) -> Obstacle | None:
        """Return an obstacle until the service is back, or will not come back. Raises PolityError."""
        arrival = self._arrival
        obstacle = arrival.look(session)
        has_failed_here_too = self._node in dict(arrival.ends)
        if obstacle is None or self._is_back or has_failed_here_too:
            return None
        tenure = arrival.tenure
        if tenure.holder != self._node and not self._stand_by_deadline.left_s():
            return None
        if tenure.holder == self._node and not tenure.is_leased and arrival.failure:
            # No standby takes a role over that a transfer has left on a node without a run.
            session.recall(self._seat, term=tenure.term, reason="no run has taken it up", deadline=soon())
            return None
        if tenure.holder in self._failed_on and not arrival.is_up:
            self._fetch(session, tenure)  # a node that has failed may take minutes to fail again
        return Obstacle(f"{self._seat} has not come up elsewhere, and returns to {self._node}")

    def _fetch(self, session: Session, tenure: Tenure) -> None:
        """Transfer the service to its former node, if a run stands by there."""
        queue = queue_of(session, split_seat(self._seat)[0], deadline=soon())
        if queue and self._node in waiting_nodes(queue.places, session.members()):
            reason = "moved back, because no other node brought the service up"
            session.transfer(self._seat, self._node, term=tenure.term, reason=reason, deadline=soon())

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
from polity_cli.maintenance.patience import Obstacle, blocked, soon
from polity_cli.run.reasons import ending_of
from polity_cli.run.takeover import FIRST_LEASE_S
from polity_cli.system.clock import Deadline
from polity_cli.wire.report import LONGEST_START_S, STEADY_S, Phase, WorkReport

REJOIN_S = 45.0
"""A standby leaves its queue when it sees the mark. It is back this long after a step back (`DrainWatch`)."""


class Arrival:
    """The terms of `seat` after `term`, in which one of the `candidates` should bring the service up.

    `reporting` are nodes that are known to report the service.
    """

    def __init__(
        self, seat: str, term: int, candidates: Collection[str], reporting: Collection[str] = ()
    ) -> None:
        self.seat = seat
        self.tenure = VACANT
        self.is_up = self.is_steady = self._hangs = False
        self.ends: list[tuple[str, str]] = []
        """Node and cause of each start that has not lasted, newest first."""
        self._after = term
        self._candidates = set(candidates)
        self._reporting = set(reporting)
        self._leased_s = inf
        self._up_by: Deadline | None = None
        """Runs only once the earlier work is gone: a slow stop says nothing against the new holder."""
        self._start_by = Deadline(2 * FIRST_LEASE_S)

    @property
    def failure(self) -> str:
        """Why the service will not come up, by the last `look`; "" while it may."""
        causes = dict(reversed(self.ends))
        is_untried = self.tenure.holder not in (None, *causes)
        has_tried_all = self._candidates <= causes.keys() and not self.is_up
        is_over = causes and not is_untried and (has_tried_all or len(self.ends) > 2 * len(self._candidates))
        if not (is_over or self._hangs) and self._start_by.left_s():
            return ""
        return "; ".join(f"on {node}, {why}" for node, why in causes.items()) or "no standby has started it"

    @property
    def doubt(self) -> str:
        """Says so if only a lease speaks for the service."""
        if (node := self.tenure.holder) in self._reporting or self.tenure.is_paused:
            return ""
        return f"{node} has started {self.seat}, but sends no report, so nobody has seen the service up"

    def look(self, session: Session) -> Obstacle | None:
        """Returns None if the service has been up for long enough, or is paused. Raises PolityError."""
        tenure = session.tenure_of(self.seat, deadline=soon())
        if tenure.term != self.tenure.term:
            self.ends, self._hangs, self._up_by = self._read_ends(session, tenure), False, None
            self.tenure, self._leased_s, self._start_by = tenure, inf, Deadline(2 * FIRST_LEASE_S)
        up_s = inf if tenure.is_paused else self._up_s(session, tenure)
        self.is_up, self.is_steady = up_s >= 0, up_s >= STEADY_S
        if self.is_steady:
            return None
        if self.is_up:
            text = f"checking that {self.seat} stays up on {tenure.holder}"
        elif (last := session.tenure_of(lock_of(self.seat), deadline=soon()).holder) not in (
            None,
            tenure.holder,
        ):
            self._up_by = None
            return blocked(self.seat, str(last))
        else:
            text = f"{self.seat} is not up yet{f' on {tenure.holder}' if tenure.holder else ''}"
        return Obstacle(text, hint="wait longer with --timeout. `polity status` shows how far the service is")

    def _up_s(self, session: Session, tenure: Tenure) -> float:
        """For how long the service has been up; below 0 if it is not."""
        if (node := tenure.holder) is None or tenure.term <= self._after:
            return -inf
        leases = [it for it in session.leases(self.seat, deadline=soon()) if it.left_s or it.older_s]
        if leases:  # the start is under way, or waits for the earlier holder
            self._start_by = Deadline(2 * FIRST_LEASE_S)
        if found := [it for it in self._work_on(session, node) if it.is_running]:
            self._reporting.add(node)
        if not any(it.term == tenure.term and it.left_s for it in leases):
            return -inf
        self._up_by = self._up_by or Deadline(LONGEST_START_S)
        if any(it.phase == Phase.STARTING for it in found) and not (self._up_by.left_s() or self._hangs):
            self._hangs = True
            self.ends.insert(0, (node, f"it is not up after {LONGEST_START_S // 60} min"))
        if node in self._reporting:
            own = (it for it in found if (it.seat, it.term, it.phase) == (self.seat, tenure.term, Phase.UP))
            return max((it.phase_s for it in own), default=-inf)
        self._leased_s = min(self._leased_s, monotonic())
        return monotonic() - self._leased_s if session.status_of([node]).get(node) == "alive" else -inf

    def _read_ends(self, session: Session, tenure: Tenure) -> list[tuple[str, str]]:
        """A person's recall, or another drain, says nothing against a node."""
        ends = [
            (run.holder, end.reason)
            for end, run in pairwise(session.tenures(self.seat, current=tenure, deadline=soon()))
            if run.holder and run.term > self._after and not ending_of(end.reason).is_withdrawn
        ]
        # The log cuts a cause short.
        causes = {node: it.failure for node in dict(ends) for it in self._work_on(session, node)}
        return [(node, causes.get(node) or reason) for node, reason in ends]

    def _work_on(self, session: Session, node: str) -> list[WorkReport]:
        reports = read_reports(session, [node], roles={self.seat, split_seat(self.seat)[0]}, fresh_s=None)
        return [work for report in reports.values() for work in report.work]


class Return:
    """Brings a service back to `node` after its arrival has failed. A run must stand by there in time."""

    def __init__(self, failed: Arrival, node: str) -> None:
        self._node = node
        self._failed_on = dict(failed.ends)
        self._standing_by = Deadline(REJOIN_S)
        self._arrival = Arrival(failed.seat, failed.tenure.term - 1, [node])

    @property
    def outcome(self) -> str:
        arrival = self._arrival
        if self._is_back:
            return arrival.doubt or f"{arrival.seat} is up again on {arrival.tenure.holder}"
        return f"{arrival.seat} is NOT up again yet"

    @property
    def _is_back(self) -> bool:
        arrival = self._arrival
        is_up = arrival.is_steady or (arrival.is_up and arrival.tenure.holder == self._node)
        return is_up and not arrival.tenure.is_paused

    def look(self, session: Session) -> Obstacle | None:
        """Returns None when the service is back, or will not come back. Raises PolityError."""
        arrival, seat = self._arrival, self._arrival.seat
        if not arrival.look(session) or self._is_back or self._node in dict(arrival.ends):
            return None
        if arrival.tenure.holder != self._node and not self._standing_by.left_s():
            return None
        if arrival.tenure.holder == self._node and not arrival.tenure.is_leased and arrival.failure:
            # No standby takes a role over that a transfer has left on a node without a run.
            session.recall(seat, term=arrival.tenure.term, reason="no run has taken it up", deadline=soon())
            return None
        # A node that has failed may take minutes to fail again.
        if arrival.tenure.holder in self._failed_on and not arrival.is_up:
            queue = queue_of(session, split_seat(seat)[0], deadline=soon())
            if queue and self._node in waiting_nodes(queue.places, session.members()):
                reason = "moved back, because no other node brought the service up"
                session.transfer(seat, self._node, term=arrival.tenure.term, reason=reason, deadline=soon())
        return Obstacle(f"{seat} has not come up elsewhere, and returns to {self._node}")

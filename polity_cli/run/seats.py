"""What a run knows of the seats of its role, and which seat is next. A role without `--max` has one seat.

Hints come from this node's ledger or voter, or else from any voter. They only say when to ask a quorum.

A seat is *open* if it is vacant, if this node holds it and no run uses it, or if the run would take it over
and the holder's lease seems over. With f seats open, the first f waiters stand at once, each for another
seat. The next f waiters stand one election later, so a dead waiter costs that long. Nobody is handed a seat,
so a wrong queue cannot give it to two.
"""

from collections.abc import Sequence
from math import inf
from time import monotonic

from polity_cli.client.seats import Seat, Seating, read_seats, seat_names
from polity_cli.client.session import Session
from polity_cli.client.waiters import has_local_queues, queue_of
from polity_cli.consensus.places import Place, RoleQueue
from polity_cli.consensus.tenure import VACANT, Tenure
from polity_cli.run.job import QUERY_TIMEOUT_S, Job
from polity_cli.run.queue import own_address
from polity_cli.run.takeover import FIRST_LEASE_S
from polity_cli.system.clock import Deadline
from polity_cli.voter.run_locks import has_runner

LOOK_S = 0.5
"""How often a run looks at what nothing announces, while that matters: a lock, a renewal, Serf's members."""
DOUBT_S = 1.0
"""Voters show leases in whole seconds, so an earlier question would learn nothing new."""
_ANSWERS_PER_ELECTION, _ANSWERS_PER_START = 25, 5
_SILENT_VOTERS_S = 60.0
"""Voters of earlier versions do not know the question about a queue, and log each one."""


class SeatState:
    """All times are by `monotonic`."""

    def __init__(self, number: int, role: str) -> None:
        self.number = number
        self.role = role
        self.tenure: Tenure | None = None
        """The latest tenure, from a hint or from a quorum."""
        self.last_held = VACANT
        self.hint: RoleQueue | None = None
        self.changed_s = self.lease_until_s = self.not_before_s = 0.0
        self.renewed_s = -inf
        self.open_since_s = inf
        self.is_refused = False
        """Only for a run that does not wait: the seat is lost for good."""
        self.doubted_s = -inf
        """Only for a run that does not wait: when an attempt left in doubt whether the holder lives."""

    def note(self, tenure: Tenure) -> None:
        if tenure != self.tenure:
            if self.tenure is not None:
                self.not_before_s, self.doubted_s = 0.0, -inf
            self.tenure, self.changed_s, self.open_since_s = tenure, monotonic(), inf
            self.last_held = self.last_held if tenure.is_vacant else tenure

    def note_hint(self, hint: RoleQueue | None) -> None:
        before, self.hint = self.hint, hint
        lease_until_s = monotonic() + hint.lease_ms / 1000 if hint and hint.lease_ms else 0.0
        if before is not None and lease_until_s > self.lease_until_s + DOUBT_S:
            self.renewed_s = monotonic()
        self.lease_until_s = lease_until_s
        is_news = hint is not None and (before is None or hint.tenure != before.tenure)
        if hint and is_news and (self.tenure is None or hint.tenure.term >= self.tenure.term):
            self.note(hint.tenure)

    def is_held_by(self, node: str | None) -> bool:
        return self.tenure is not None and self.tenure.holder == node

    @property
    def is_in_doubt(self) -> bool:
        return self.doubted_s > -inf and not self.is_refused


class Seats:
    """The seats of `job`, whose role is spelt as the voters know it. All places are in the `queue` of seat 1.

    `election_s` is ample time for an election. Set `is_outdated` after news.
    """

    def __init__(self, session: Session, job: Job) -> None:
        self.names = [job.role]
        if job.seats > 1:
            self.names += seat_names(session, job.role, job.seats, Deadline(job.query_timeout_s))[1:]
        self.all = [SeatState(number, name) for number, name in enumerate(self.names, 1)]
        self.election_s = QUERY_TIMEOUT_S  # as with hooks, until an answer is timed
        self.is_local = False
        """Whether this node's own voter gives the hints, which costs the cluster nothing."""
        self.is_outdated = True
        self._job = job
        self._node = session.node
        self._read_s = -inf
        self._answer_s = 0.0

    @property
    def queue(self) -> RoleQueue | None:
        return self.all[0].hint

    def as_last_held(self) -> Seating:
        return Seating(self._job.role, [Seat(it.number, it.role, it.last_held) for it in self.all])

    def update(self, session: Session, ahead: Sequence[Place]) -> None:
        """Read the hints again if that is cheap or due. Raises PolityError."""
        if answer_s := session.answer_s:
            self._answer_s = answer_s
            self.election_s = min(max(DOUBT_S, _ANSWERS_PER_ELECTION * answer_s), FIRST_LEASE_S)
        if self.is_local or self.is_outdated or monotonic() >= self._read_at_s(ahead):
            self._read(session, Deadline(QUERY_TIMEOUT_S))
            self._read_s, self.is_outdated = monotonic(), False

    def next_opening(self, session: Session, ahead: Sequence[Place], asked_s: float) -> tuple[float, int]:
        """When to stand, and for which seat, behind the places `ahead`. A quorum answered at `asked_s`."""
        now_s = monotonic()
        for seat in self.all:
            seat.open_since_s = min(seat.open_since_s, now_s) if self._is_open(session, seat) else inf
        opened = [seat for seat in self.all if seat.open_since_s < inf]
        if not opened:
            return inf, 1
        if opened[0].tenure is None or opened[0].tenure.has_had(self._job.slot):
            return opened[0].not_before_s, opened[0].number
        # A seat that was just refused must not keep the run from the other seats.
        opened = [seat for seat in opened if seat.not_before_s <= now_s] or opened
        own = [seat for seat in opened if seat.is_held_by(self._node)]
        free = [seat for seat in opened if seat not in own]
        free.sort(key=lambda seat: (not seat.is_held_by(None), seat.doubted_s))
        ahead_here = sum(place.node == self._node for place in ahead)
        found = []
        if own:
            # Without a quorum's word, the hint may be older than the end of a run here.
            is_confirmed = asked_s > own[ahead_here % len(own)].open_since_s
            found.append(self._opening(own, ahead_here, ahead_here if is_confirmed else len(ahead)))
        if free and ahead_here >= len(own):
            found.append(self._opening(free, len(ahead), len(ahead)))
        return min(found)

    def look_at_s(self, ahead: Sequence[Place]) -> float:
        """When `next_opening` may have another result, although no news has come."""
        is_first_here = all(place.node != self._node for place in ahead)
        now_s, times_s = monotonic(), [self._read_at_s(ahead)]
        for seat in self.all:
            # A holder on this node may die, a holder in doubt may renew, and a waiter ahead may fail in Serf.
            if (is_first_here and seat.is_held_by(self._node)) or seat.is_in_doubt or seat.open_since_s < inf:
                times_s.append(now_s + LOOK_S)
            if is_first_here and seat.is_held_by(self._node) and not seat.last_held.is_leased:
                times_s.append(now_s + LOOK_S / 2)  # a run with --keep ends without any news
            if seat.open_since_s == inf and not seat.is_held_by(self._node):
                times_s.append(self._opens_at_s(seat))
        return min(times_s)

    def _opening(self, seats: Sequence[SeatState], index: int, ahead: int) -> tuple[float, int]:
        seat = seats[index % len(seats)]
        return max(seat.open_since_s + ahead // len(seats) * self.election_s, seat.not_before_s), seat.number

    def _is_open(self, session: Session, seat: SeatState) -> bool:
        if monotonic() < self._opens_at_s(seat):
            return False
        if seat.tenure is None or seat.tenure.holder != self._node or seat.tenure.has_had(self._job.slot):
            return True
        is_only_chance = not self._job.wait and len(self.all) == 1
        return is_only_chance or not has_runner(
            session.namespace, self._node, seat.role, agent=own_address(session)
        )

    def _opens_at_s(self, seat: SeatState) -> float:
        """When the seat is open if nothing changes, and if no run on this node uses it."""
        job, tenure, hint = self._job, seat.tenure, seat.hint
        if seat.is_refused:
            return inf
        if seat.is_in_doubt:
            # The holder needs several round trips to use its slot, and each question delays them.
            pause_s = max(DOUBT_S, min(_ANSWERS_PER_START * self._answer_s, FIRST_LEASE_S))
            lease_until_s = 0.0 if seat.renewed_s > seat.doubted_s else seat.lease_until_s
            return max(seat.doubted_s + pause_s, min(lease_until_s, seat.doubted_s + QUERY_TIMEOUT_S))
        if tenure is None or tenure.holder in (None, self._node) or tenure.has_had(job.slot):
            return -inf  # the attempt finds out, or reports that the slot is used
        if not job.wait and len(self.all) == 1:
            return -inf  # the attempt reports who holds the role
        if not (job.takes_over and tenure.is_of_a_run):
            return inf
        if hint is None or not job.wait:
            return -inf
        if hint.lease_term >= tenure.term:
            return inf if hint.lease_ms else -inf
        # The holder is starting, or waits for that lease; or this voter has missed the holder's lease.
        return seat.changed_s + (job.bounds.lease_s if hint.lease_ms else self.election_s)

    def _read_at_s(self, ahead: Sequence[Place]) -> float:
        if self.is_local and all(place.node != self._node for place in ahead):
            every_s = inf  # news reach the first waiter on this node, and the others look in case it hangs
        elif self.is_local or self.queue is not None:
            every_s = min(self.election_s * max(0.5, len(ahead)), 2 * QUERY_TIMEOUT_S)
        else:
            every_s = _SILENT_VOTERS_S
        leased = self.all if self._job.takes_over else ()
        return min([self._read_s + every_s, *(seat.lease_until_s or inf for seat in leased)])

    def _read(self, session: Session, deadline: Deadline) -> None:
        """Without a local voter, ask for one list, and about a single seat only if its lease may be over."""
        self.is_local = has_local_queues(session, deadline)
        first, *others = self.all
        first.note_hint(queue_of(session, first.role, deadline=deadline))
        if first.hint is None or self.is_local:
            for seat in others:
                seat.note_hint(
                    None if first.hint is None else queue_of(session, seat.role, deadline=deadline)
                )
        elif others:
            listed = read_seats(session, first.role, self.names, deadline).seats
            for seat, (_, _, tenure) in zip(others, listed[1:], strict=True):
                if not (self._job.takes_over and tenure.is_of_a_run):
                    seat.note_hint(RoleQueue(tenure))
                elif monotonic() >= seat.lease_until_s or (seat.hint and seat.hint.tenure != tenure):
                    seat.note_hint(queue_of(session, seat.role, deadline=deadline))

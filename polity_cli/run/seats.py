"""What a run knows of the seats of its role, and which seat is next. A role without `--max` has one seat.

Hints come from this node's ledger or voter, or else from any voter. They only say when to ask a quorum.

A seat is *open* if it is vacant, if this node holds it and no run uses it, or if the run would take it over
and the holder's lease seems over. With f seats open, the first f waiters stand at once, each for another
seat. The next f waiters stand one election later, so a dead waiter costs that long. Nobody is handed a seat,
so a wrong queue cannot give it to two.

Only the waiters that are *near* their turn watch the seats: two for each seat, and one more. The others read
the hints again when the news show enough hand-overs to bring them near, and else rarely. So a take-over costs
the same in a queue of any length.
"""

from collections.abc import Mapping, Sequence
from math import inf
from time import monotonic

from polity_cli.client.seats import Seat, Seating, read_seats, seat_names
from polity_cli.client.session import Session
from polity_cli.client.waiters import has_local_queues, is_beaten_here, queue_of
from polity_cli.consensus.places import Place, RoleQueue
from polity_cli.consensus.tenure import PAUSED, VACANT, Tenure
from polity_cli.run.job import QUERY_TIMEOUT_S, Job
from polity_cli.run.queue import SILENT_VOTERS_S, Position, QueueView, own_address
from polity_cli.run.takeover import FIRST_LEASE_S
from polity_cli.system.clock import Deadline, backoff_s
from polity_cli.voter.run_locks import has_runner

LOOK_S = 0.5
"""How often a run looks at what nothing announces, while that matters: a lock, a renewal, Serf's members."""
DOUBT_S = 1.0
"""Voters show leases in whole seconds, so an earlier question would learn nothing new."""
_ANSWERS_PER_ELECTION, _ANSWERS_PER_START = 25, 5
_READS_PER_ELECTION = 20
LONGEST_SLEEP_S = 10.0
"""No news tell a waiter that `only_if` fails, or that the waiters ahead are gone."""
_SETTLED_S = 5.0
"""Gossip may lose news, so a waiter without a voter reads this often. After a change it reads more often,
because the next change may follow soon."""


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
        self._renewed_until_s = 0.0
        self.is_end_news = False
        """Whether the agent will wake this run when the lease ends."""
        self.heard_term = 0
        """The newest term in the news since the last hint."""
        self.heard_s = 0.0
        self.open_since_s = inf
        self.paused_until_s: float | None = None
        """When this vacancy opens, if the service is unhealthy (`relapse.py`); None until the log is read."""
        self.is_refused = False
        """Only for a run that does not wait: the seat is lost for good."""
        self.doubted_s = -inf
        """Only for a run that does not wait: when an attempt left in doubt whether the holder lives."""

    def note(self, tenure: Tenure) -> None:
        if tenure != self.tenure:
            if self.tenure is not None:
                self.not_before_s, self.doubted_s = 0.0, -inf
            self.tenure, self.changed_s, self.open_since_s = tenure, monotonic(), inf
            self.paused_until_s = None
            self.last_held = self.last_held if tenure.is_vacant else tenure

    def note_hint(self, hint: RoleQueue | None) -> None:
        before, self.hint = self.hint, hint
        self.lease_until_s = monotonic() + hint.lease_ms / 1000 if hint and hint.lease_ms else 0.0
        if before is None:
            self._renewed_until_s = self.lease_until_s
        elif self.lease_until_s > self._renewed_until_s + DOUBT_S:
            self.renewed_s, self._renewed_until_s = monotonic(), self.lease_until_s
        self._renewed_until_s = min(self._renewed_until_s, self.lease_until_s)
        is_news = hint is not None and (before is None or hint.tenure != before.tenure)
        if hint and is_news and (self.tenure is None or hint.tenure.term >= self.tenure.term):
            self.note(hint.tenure)

    def is_held_by(self, node: str | None) -> bool:
        return self.tenure is not None and self.tenure.holder == node

    @property
    def hand_overs_heard(self) -> int:
        """How many hand-overs the news have shown since the last hint. Each takes two terms."""
        return max(0, self.heard_term - (self.tenure.term if self.tenure else 0) + 1) // 2

    @property
    def is_in_doubt(self) -> bool:
        return self.doubted_s > -inf and not self.is_refused


class Seats:
    """The seats of `job`, whose role is spelt as the voters know it. All places are in the `queue` of seat 1.

    `election_s` is ample time for an election. Set `is_outdated` to have the hints read again.
    """

    def __init__(self, session: Session, job: Job) -> None:
        self.names = [job.role]
        if job.seats > 1:
            self.names += seat_names(session, job.role, job.seats, Deadline(job.query_timeout_s))[1:]
        self.all = [SeatState(number, name) for number, name in enumerate(self.names, 1)]
        self.election_s = QUERY_TIMEOUT_S  # as with hooks, until an answer is timed
        self.is_local = False
        """Whether this node's own voter gives the hints, which costs the cluster nothing."""
        self.is_served = False
        """Whether this node's agent has news of the seats."""
        self.is_outdated = True
        self.position = Position()
        self._view = QueueView(job.role, session.node)
        self._job = job
        self._node = session.node
        self._read_s = -inf
        self._silences = 0
        self._answer_s = self._quorum_s = 0.0

    @property
    def queue(self) -> RoleQueue | None:
        return self.all[0].hint

    @property
    def has_position(self) -> bool:
        """Whether `position` comes from a voter."""
        return self._view.is_known

    @property
    def is_near(self) -> bool:
        return self.position.ahead <= 2 * len(self.all)

    @property
    def slowness(self) -> int:
        """The factor for this run's pauses, so that a long queue retries little more than a short one."""
        return 1 if self.is_near else 1 + self.position.ahead // len(self.all)

    def renewed_s(self, asked_s: float) -> float:
        """When all holders were last seen to renew, if a quorum has named them by `asked_s`.

        A voter that gets the renewals would get a change too, and its agent would pass that on.
        """
        is_steady = self.is_served and all(it.lease_until_s and it.changed_s <= asked_s for it in self.all)
        return min(seat.renewed_s for seat in self.all) if is_steady else -inf

    def as_last_held(self) -> Seating:
        return Seating(self._job.role, [Seat(it.number, it.role, it.last_held) for it in self.all])

    def update(self, session: Session, own: Place | None) -> None:
        """Read the hints again if that is cheap or due. `own` is the run's place. Raises PolityError."""
        if self.is_local or self.is_outdated or monotonic() >= self._read_at_s():
            self._read(session, own, Deadline(QUERY_TIMEOUT_S))
            self._read_s, self.is_outdated = monotonic(), False

    def locate(self, session: Session) -> None:
        """Update `position` by what Serf shows of the waiters ahead. Raises SerfError."""
        if self._job.wait:
            self.position = self._view.position(session)

    def note_quorum(self, answer_s: float) -> None:
        """Record that a quorum has answered, and how long that took; 0 if the time is unknown."""
        if answer_s:
            self._quorum_s = answer_s
            self._time_answers(answer_s)
        if self._silences:
            self._view.forget_if_lapsed()

    def hear(self, terms: Mapping[str, int]) -> bool:
        """Record the result of `Follower.wait`. Returns whether the hints are worth reading again."""
        for seat in self.all:
            if terms.get(seat.role, 0) > seat.heard_term:
                seat.heard_term, seat.heard_s = terms[seat.role], monotonic()
        moved = sum(seat.hand_overs_heard for seat in self.all)
        return bool(terms) and (self.is_local or self.position.ahead - moved <= 2 * len(self.all))

    def unfilled_at_s(self) -> float:
        """When a vacancy in the news has lasted so long that the waiters ahead may all have left."""
        heard_s = [it.heard_s for it in self.all if it.hand_overs_heard and it.heard_term % 2 == 0]
        return min(heard_s, default=inf) + self.election_s * (1 + self.position.ahead / _READS_PER_ELECTION)

    def next_opening(self, session: Session, asked_s: float) -> tuple[float, int]:
        """When to stand, and for which seat. A quorum answered at `asked_s`."""
        now_s = monotonic()
        for seat in self.all:
            seat.open_since_s = min(seat.open_since_s, now_s) if self._is_open(session, seat) else inf
        opened = [seat for seat in self.all if seat.open_since_s < inf]
        if not opened:
            return inf, 1
        if opened[0].tenure is None or self._job.ends_in(opened[0].tenure):
            return opened[0].not_before_s, opened[0].number
        # A seat that was just refused must not keep the run from the other seats.
        opened = [seat for seat in opened if seat.not_before_s <= now_s] or opened
        own = [seat for seat in opened if seat.is_held_by(self._node)]
        free = [seat for seat in opened if seat not in own]
        free.sort(key=lambda seat: (not seat.is_held_by(None), seat.doubted_s))
        ahead, ahead_here = self.position
        found = []
        if own:
            # Without a quorum's word, the hint may be older than the end of a run here.
            is_confirmed = asked_s > own[ahead_here % len(own)].open_since_s
            found.append(self._opening(own, ahead_here, ahead_here if is_confirmed else ahead))
        if free and ahead_here >= len(own):
            found.append(self._opening(free, ahead, ahead))
        return min(found)

    def look_at_s(self) -> float:
        """When `next_opening` may have another result, although no news has come."""
        is_first_here = not self.position.here
        now_s, times_s = monotonic(), [self._read_at_s(), monotonic() + LONGEST_SLEEP_S]
        for seat in self.all:
            # A holder on this node may die, a holder in doubt may renew, and a waiter ahead may fail in Serf.
            if (is_first_here and seat.is_held_by(self._node)) or seat.is_in_doubt:
                times_s.append(now_s + LOOK_S)
            if seat.open_since_s < inf:
                times_s.append(now_s + LOOK_S * self.slowness)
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
        hint, may_pass = seat.hint, self._job.is_block and self._job.takes_over
        if may_pass and hint and hint.lease_term == seat.tenure.term and not hint.lease_ms:
            return True  # the holder may be frozen
        return is_only_chance or not has_runner(
            session.namespace, self._node, seat.role, agent=own_address(session)
        )

    def _opens_at_s(self, seat: SeatState) -> float:
        """When the seat is open if nothing changes, and if no run on this node uses it."""
        job, tenure, hint = self._job, seat.tenure, seat.hint
        if seat.is_refused or (seat.hand_overs_heard and not self.is_near):  # the hint is outdated
            return inf
        if seat.number > 1 and self.all[0].is_held_by(PAUSED):
            return inf
        if seat.paused_until_s is not None:
            return seat.paused_until_s
        if seat.is_in_doubt:
            # The holder needs several round trips to use its slot, and each question delays them.
            pause_s = max(DOUBT_S, min(_ANSWERS_PER_START * self._answer_s, FIRST_LEASE_S))
            lease_until_s = 0.0 if seat.renewed_s > seat.doubted_s else seat.lease_until_s
            return max(seat.doubted_s + pause_s, min(lease_until_s, seat.doubted_s + QUERY_TIMEOUT_S))
        if tenure is None or tenure.holder in (None, self._node) or job.ends_in(tenure):
            return -inf  # the attempt finds out, or reports that the slot is used or paused
        if not job.wait and len(self.all) == 1:
            return -inf  # the attempt reports who holds the role
        if not (job.takes_over and tenure.is_of_a_run):
            return inf
        if hint is None or not job.wait:
            return -inf if self.is_near else inf
        if hint.lease_term >= tenure.term:
            return inf if hint.lease_ms else -inf
        # The holder is starting, or waits for that lease; or this voter has missed the holder's lease.
        return seat.changed_s + (job.bounds.lease_s if hint.lease_ms else self.election_s)

    def _time_answers(self, answer_s: float) -> None:
        self._answer_s = answer_s
        self.election_s = min(max(DOUBT_S, _ANSWERS_PER_ELECTION * answer_s), FIRST_LEASE_S)

    def _read_at_s(self) -> float:
        every_s = self.election_s * max(0.5, self.position.ahead)
        if self.is_local:  # news reach the first waiter on this node, and the others look in case it hangs
            every_s = every_s if self.position.here else inf
        else:  # the slower the voters answer, the less they are asked
            every_s = min(every_s, LONGEST_SLEEP_S * self.election_s / DOUBT_S, SILENT_VOTERS_S)
            if self.is_served and not self.position.here and all(it.open_since_s == inf for it in self.all):
                unchanged_s = self._read_s - max(seat.changed_s for seat in self.all)
                every_s = max(every_s, min(unchanged_s / 10, _SETTLED_S))
            if self._silences:
                every_s = max(every_s, backoff_s(self._silences, 2 * self.election_s, SILENT_VOTERS_S))
        leased = self.all if self._job.takes_over and self.is_near else ()
        ends_s = (it.lease_until_s or inf for it in leased if not it.is_end_news)
        return min(self._read_s + every_s, self.unfilled_at_s(), *ends_s)

    def _read(self, session: Session, own: Place | None, deadline: Deadline) -> None:
        """Without a local voter, ask for one list, and about a single seat only if its lease may be over."""
        self.is_local = has_local_queues(session, deadline)
        first, *others = self.all
        for seat in self.all:
            seat.heard_term = 0
        started_s = monotonic()
        first.note_hint(self._view.read(session, own, deadline, is_local=self.is_local))
        self._silences = self._silences + 1 if first.hint is None else 0
        if first.hint is not None and not self.is_local and self._quorum_s:
            self._time_answers(max(self._quorum_s, monotonic() - started_s))
        gets_news = self.is_local and self.is_served and not self.position.here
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
        for seat in self.all:
            is_beaten = self.is_local and is_beaten_here(session, seat.role, deadline)
            seat.is_end_news = gets_news and is_beaten
            if is_beaten and seat.hint is not None and not session.has_agent:
                # The note of a dead agent shows a lease for another minute, so only a quorum can tell.
                seat.hint, seat.lease_until_s = seat.hint._replace(lease_ms=0), 0.0

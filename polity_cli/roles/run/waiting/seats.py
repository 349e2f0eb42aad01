"""Tracks the seats of a role, and decides which one a run requests next. Without `--max` there is one seat.

A *hint* is unconfirmed state from this node's ledger or voter, or from any single voter. Hints and change
notifications are used only to decide when to query a quorum.

A seat is *open* if it is vacant, if this node holds it but no run uses it, or if failover is enabled and the
holder's lease appears to have expired. With f open seats, the first f waiters request them immediately, each
a different one. The next f waiters follow one election time later, so a dead waiter causes only that much
delay. Seats are always won by election, so an incorrect queue cannot produce two holders.

Only the waiters *near* the front watch the seats: two per seat, plus one. The others refresh their hints
rarely, or when notifications show enough handovers to bring them near the front. The cost of a failover is
therefore independent of the queue length.
"""

from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.places import Place, RoleQueue
from polity_cli.core.consensus.tenure import PAUSED, VACANT, Tenure
from polity_cli.core.operations.direct_reads import is_agent_hung, is_patient
from polity_cli.core.operations.holder_kinds import may_expire
from polity_cli.core.operations.own_voter import ignoring_ledger
from polity_cli.core.operations.seats import Seat, Seating, read_seats, seat_names
from polity_cli.core.operations.waiters import has_heartbeats_here, has_local_queues, queue_of
from polity_cli.roles.run.run_locks import has_runner
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec, slot_name
from polity_cli.roles.run.takeover import FIRST_LEASE_S, gives_up_on
from polity_cli.roles.run.waiting.queue import UNANSWERED_QUEUE_RETRY_S, Position, QueueView, own_address
from polity_cli.system.clock import Deadline, backoff_s, monotonic
from polity_cli.system.log import logger

POLL_S = 0.5
"""The polling interval for changes that cause no notification: local locks, renewals and Serf membership."""
MIN_LEASE_QUERY_INTERVAL_S = 1.0
"""The minimum interval between lease queries. Voters report leases in whole seconds."""
_ROUND_TRIPS_PER_ELECTION = 25
"""The time allowed for an election, in quorum round trips."""
_ROUND_TRIPS_PER_START = 5
"""The approximate number of round trips that a winner needs to mark its slot as used."""
_READS_PER_ELECTION = 20
"""While a seat is vacant, about this many waiters from the back refresh their hints per election time."""
LONGEST_SLEEP_S = 10.0
"""The maximum sleep. Nothing notifies a waiter that `only_if` fails, or that the waiters ahead have died."""
_TIMER_SPREAD_S = 1.0
"""How far apart cron and systemd's timers start the runs of one slot, on nodes whose clocks agree."""
_FIRST_TURN_S = 5.0
"""The minimum time that a new waiter with a priority leaves to the first waiter.

That one may be waiting for a better priority itself, for as long as its own `election_s`.
"""
_NON_VOTER_REFRESH_S = 5.0
"""The refresh interval on a non-voter, needed because gossip may lose notifications.

It is shorter just after a change, because another change may follow.
"""


class SeatState:
    """A run's current knowledge of one seat. All times come from `monotonic`."""

    def __init__(self, number: int, role: str) -> None:
        self.number = number
        self.role = role
        self.tenure: Tenure | None = None
        """The latest tenure, from a hint or from a quorum."""
        self.last_held = VACANT
        self.hint: RoleQueue | None = None
        self.changed_s = 0.0
        self.lease_until_s = 0.0
        """When the lease in the hint expires, or 0 if there is no active lease."""
        self.not_before_s = 0.0
        """The earliest time at which to request the seat while it is in this tenure."""
        self.first_turn_ends_s = -inf
        """In this tenure, the turns of the waiters after the first are counted from this time."""
        self.renewed_s = -inf
        """When a hint has last shown a renewal."""
        self._renewed_until_s = 0.0
        self.is_expiry_notified = False
        """Whether the agent will wake this run when the lease ends."""
        self.notified_term = 0
        """The highest term seen in a notification since the last hint."""
        self.notified_s = 0.0
        self.open_since_s = inf
        self.paused_until_s: float | None = None
        """When this vacancy opens, if the service is unhealthy (`relapse.py`); None until the log is read."""
        self.is_refused = False
        """For a non-waiting run: the seat is taken, and will not be tried again."""
        self.doubted_s = -inf
        """For a non-waiting run: when an attempt could not determine whether the holder is alive."""

    def note(self, tenure: Tenure) -> None:
        """Record the latest tenure. If it is new, reset everything derived from the previous one."""
        if tenure == self.tenure:
            return
        if self.tenure is not None:
            self.not_before_s = 0.0
            self.first_turn_ends_s = -inf
            self.doubted_s = -inf
        self.tenure = tenure
        self.changed_s = monotonic()
        self.open_since_s = inf
        self.paused_until_s = None
        if not tenure.is_vacant:
            self.last_held = tenure

    def note_hint(self, hint: RoleQueue | None) -> None:
        """Record a voter's hint. `hint` is None if no voter responded."""
        before = self.hint
        self.hint = hint
        self.lease_until_s = monotonic() + hint.lease_ms / 1000 if hint and hint.lease_ms else 0.0
        if before is None:
            self._renewed_until_s = self.lease_until_s
        elif self.lease_until_s > self._renewed_until_s + MIN_LEASE_QUERY_INTERVAL_S:
            self.renewed_s = monotonic()
            self._renewed_until_s = self.lease_until_s
        self._renewed_until_s = min(self._renewed_until_s, self.lease_until_s)
        if hint is None or (before is not None and hint.tenure == before.tenure):
            return
        if self.tenure is None or hint.tenure.term >= self.tenure.term:
            self.note(hint.tenure)

    @property
    def is_open(self) -> bool:
        """Whether the seat was open at the last call of `Seats.next_opening`."""
        return self.open_since_s < inf

    def is_held_by(self, node: str | None) -> bool:
        return self.tenure is not None and self.tenure.holder == node

    @property
    def notified_handovers(self) -> int:
        """The number of handovers announced since the last hint. Each one takes two terms."""
        return max(0, self.notified_term - (self.tenure.term if self.tenure else 0) + 1) // 2

    @property
    def is_in_doubt(self) -> bool:
        """Whether the last attempt could not determine if the holder is alive."""
        return self.doubted_s > -inf and not self.is_refused


class Seats:
    """Tracks all seats of `spec`, whose role must use the voters' spelling. They share the queue of seat 1.

    `election_s` is a generous estimate of an election's duration. Set `is_outdated` to refresh the hints.
    """

    def __init__(self, session: Session, spec: RunSpec) -> None:
        self.names = [spec.role]
        if spec.seats > 1:
            self.names += seat_names(session, spec.role, spec.seats, Deadline(spec.query_timeout_s))[1:]
        self.all = [SeatState(number, name) for number, name in enumerate(self.names, 1)]
        self.election_s = QUERY_TIMEOUT_S  # assume slow hooks until a reply has been timed
        self.is_local = False
        """Whether the hints come from this node's own voter, which requires no network traffic."""
        self.is_served = False
        """Whether the local agent sends notifications for the seats."""
        self.is_outdated = True
        self._is_agent_hung = False
        self.position = Position()
        self._view = QueueView(spec.role, session.node)
        self.spec = spec
        self._node = session.node
        self._read_s = -inf
        self._unanswered_reads = 0
        """The number of consecutive reads for which no voter returned a hint."""
        self._answer_s = 0.0
        self._quorum_s = 0.0
        self._give_up_s = inf

    @property
    def queue(self) -> RoleQueue | None:
        return self.all[0].hint

    @property
    def has_position(self) -> bool:
        """Whether `position` comes from a voter."""
        return self._view.is_known

    @property
    def is_near_front(self) -> bool:
        """Whether this run is close enough to the front of the queue to watch the seats."""
        return self.position.ahead <= 2 * len(self.all)

    @property
    def delay_factor(self) -> int:
        """The multiplier for retry delays, so that a long queue causes little more load than a short one."""
        return 1 if self.is_near_front else 1 + self.position.ahead // len(self.all)

    def renewed_s(self, asked_s: float) -> float:
        """Return when all holders were last seen renewing, provided that none has changed since `asked_s`.

        A voter that receives the renewals would also receive a change, and its agent would notify this run.
        """
        are_unchanged = all(seat.lease_until_s and seat.changed_s <= asked_s for seat in self.all)
        return min(seat.renewed_s for seat in self.all) if self.is_served and are_unchanged else -inf

    def as_last_held(self) -> Seating:
        return Seating(self.spec.role, [Seat(seat.number, seat.role, seat.last_held) for seat in self.all])

    @property
    def is_agent_hung(self) -> bool:
        """Whether the latest `check_agent` has found this node's voter hung."""
        return self._is_agent_hung

    def update(self, session: Session, own: Place | None, timeout_s: float) -> None:
        """Read the hints again if that is cheap or due. `own` is the run's place. Raises PolityError.

        A read that may wait for a slow agent gets the run's `timeout_s`, as an election does.
        """
        if self.is_local or self.is_outdated or monotonic() >= self._read_at_s():
            limit_s = max(QUERY_TIMEOUT_S, timeout_s) if is_patient(session) else QUERY_TIMEOUT_S
            with ignoring_ledger(session) if self._is_agent_hung else nullcontext():
                self._read(session, own, Deadline(limit_s))
            self._read_s = monotonic()
            self.is_outdated = False

    def check_agent(self, session: Session) -> bool:
        """Find out whether this node's voter hangs, and return whether that has changed.

        The ledger of a hung agent shows no release, and for another minute shows a lease that was just
        renewed (`core/voter/bound.py`). The hints then come from the other voters. This can take
        AGENT_HUNG_S.
        """
        was_hung = self._is_agent_hung
        is_in_use = session.has_agent and (self.is_local or was_hung)
        self._is_agent_hung = is_in_use and is_agent_hung(session)
        if self._is_agent_hung == was_hung:
            return False
        logger.debug("%s: `polity agent` %s", self.spec.role, "no longer hangs" if was_hung else "hangs")
        self.is_outdated = True
        return True

    def update_position(self, session: Session, *, counts_pauses: bool = True) -> None:
        """Update `position` from the Serf status of the waiters ahead. Raises SerfError."""
        if self.spec.wait:
            self.position = self._view.position(session, counts_pauses=counts_pauses)

    def await_better_priorities(self, give_up_s: float) -> None:
        """Delay this run's turn, so that runs that are starting at the same time can join the queue first.

        The delay is the same for all priorities, and never lasts beyond `give_up_s`.
        """
        slot = self.spec.slot
        is_from_timer = slot is not None and bool(slot.line) and slot.attempt == 1
        started_s = monotonic() + (_TIMER_SPREAD_S if is_from_timer else 0.0)
        self._give_up_s = give_up_s
        for seat in self.all:
            seat.not_before_s = min(started_s + self.election_s, give_up_s)
            seat.first_turn_ends_s = started_s + max(self.election_s, _FIRST_TURN_S)

    def note_quorum(self, answer_s: float) -> None:
        """Record that a quorum has answered, and how long that took; 0 if the time is unknown."""
        if answer_s:
            self._quorum_s = answer_s
            self._record_round_trip(answer_s)
        if self._unanswered_reads:
            self._view.drop_expired_entries()

    def record_notifications(self, terms: Mapping[str, int]) -> bool:
        """Record the result of `Follower.wait`. Returns whether the hints are worth reading again."""
        for seat in self.all:
            if terms.get(seat.role, 0) > seat.notified_term:
                seat.notified_term = terms[seat.role]
                seat.notified_s = monotonic()
        still_ahead = self.position.ahead - sum(seat.notified_handovers for seat in self.all)
        return bool(terms) and (self.is_local or still_ahead <= 2 * len(self.all))

    def vacancy_overdue_at_s(self) -> float:
        """Return when an announced vacancy will have lasted so long that all waiters ahead may have left."""
        # Vacancies have even terms.
        vacant = [seat for seat in self.all if seat.notified_handovers and seat.notified_term % 2 == 0]
        vacant_since_s = min((seat.notified_s for seat in vacant), default=inf)
        return vacant_since_s + self.election_s * (1 + self.position.ahead / _READS_PER_ELECTION)

    def next_opening(self, session: Session, asked_s: float) -> tuple[float, int]:
        """Return when to request a seat, and which one. A quorum last replied at `asked_s`."""
        now_s = monotonic()
        for seat in self.all:
            seat.open_since_s = min(seat.open_since_s, now_s) if self._is_open(session, seat) else inf
        open_seats = [seat for seat in self.all if seat.is_open]
        if not open_seats:
            return inf, 1
        first = open_seats[0]
        if first.tenure is None or self.spec.ends_in(first.tenure):
            return first.not_before_s, first.number
        # A seat that was just refused must not keep the run from the other seats.
        ready = [seat for seat in open_seats if seat.not_before_s <= now_s]
        return self._first_turn(ready or open_seats, asked_s)

    def _first_turn(self, open_seats: Sequence[SeatState], asked_s: float) -> tuple[float, int]:
        """Return the earliest time at which this run may request a seat, and that seat's number.

        Seats that this node already holds are shared among its own waiters.
        """
        own = [seat for seat in open_seats if seat.is_held_by(self._node)]
        free = [seat for seat in open_seats if seat not in own]
        free.sort(key=lambda seat: (not seat.is_held_by(None), seat.doubted_s))
        ahead, ahead_here = self.position
        turns = []
        if own:
            # Until a quorum confirms it, the hint may predate the release by a local run.
            is_confirmed = asked_s > own[ahead_here % len(own)].open_since_s
            turns.append(self._turn(own, ahead_here, ahead_here if is_confirmed else ahead))
        if free and ahead_here >= len(own):
            turns.append(self._turn(free, ahead, ahead))
        return min(turns)

    def _turn(self, seats: Sequence[SeatState], index: int, ahead: int) -> tuple[float, int]:
        """Return the time and seat for this run, allowing one election for each round of waiters ahead."""
        seat = seats[index % len(seats)]
        rounds_s = ahead // len(seats) * self.election_s
        turn_s = max(seat.open_since_s + rounds_s, seat.not_before_s)
        if rounds_s:
            turn_s = max(turn_s, min(seat.first_turn_ends_s + rounds_s, self._give_up_s))
        return turn_s, seat.number

    def poll_at_s(self) -> float:
        """Return when the result of `next_opening` may change even without a notification."""
        now_s = monotonic()
        times_s = [self._read_at_s(), now_s + LONGEST_SLEEP_S]
        for seat in self.all:
            is_held_here = seat.is_held_by(self._node)
            if is_held_here and not self.position.here:
                # The holder on this node may die, and a run with --keep exits without a notification.
                times_s.append(now_s + (POLL_S if seat.last_held.kind.expires else POLL_S / 2))
            if seat.is_in_doubt:  # the holder may renew
                times_s.append(now_s + POLL_S)
            if seat.is_open:  # Serf may report that a waiter ahead has failed.
                times_s.append(now_s + POLL_S * self.delay_factor)
            elif not is_held_here:
                times_s.append(self._opens_at_s(seat))
        return min(times_s)

    def _is_open(self, session: Session, seat: SeatState) -> bool:
        if monotonic() < self._opens_at_s(seat):
            return False
        spec = self.spec
        tenure = seat.tenure
        if tenure is None or tenure.has_had(slot_name(spec.slot)):
            return True
        if tenure.holder != self._node:
            return self._is_single_attempt or not gives_up_on(session, spec, seat.role, tenure)
        has_expired = seat.hint is not None and seat.hint.lease_term == tenure.term and not seat.hint.lease_ms
        if has_expired and spec.is_block and spec.takes_over:
            return True  # the holder may be frozen
        if self._is_single_attempt:
            return True
        return not has_runner(session.namespace, self._node, seat.role, agent=own_address(session))

    @property
    def _is_single_attempt(self) -> bool:
        """Whether the run makes one attempt for a single seat. That attempt also reports the holder."""
        return not self.spec.wait and len(self.all) == 1

    def _opens_at_s(self, seat: SeatState) -> float:
        """Return when the seat is open if nothing changes, and if no run on this node uses it."""
        if seat.is_refused or (seat.notified_handovers and not self.is_near_front):  # the hint is outdated
            return inf
        if seat.number > 1 and self.all[0].is_held_by(PAUSED):
            return inf
        if seat.paused_until_s is not None:
            return seat.paused_until_s
        if seat.is_in_doubt:
            return self._recheck_lease_at_s(seat)
        tenure = seat.tenure
        if tenure is None or tenure.holder in (None, self._node) or self.spec.ends_in(tenure):
            return -inf  # the attempt finds out, or reports that the slot is used or paused
        if self._is_single_attempt:
            return -inf
        if not (self.spec.takes_over and may_expire(tenure)):
            return inf
        return self._take_over_at_s(seat, tenure)

    def _recheck_lease_at_s(self, seat: SeatState) -> float:
        """Return when to query a holder's lease again. Each query slows down the holder's own operations."""
        delay_s = max(MIN_LEASE_QUERY_INTERVAL_S, min(_ROUND_TRIPS_PER_START * self._answer_s, FIRST_LEASE_S))
        lease_until_s = 0.0 if seat.renewed_s > seat.doubted_s else seat.lease_until_s
        return max(seat.doubted_s + delay_s, min(lease_until_s, seat.doubted_s + QUERY_TIMEOUT_S))

    def _take_over_at_s(self, seat: SeatState, tenure: Tenure) -> float:
        """Return when the lease of a run on another node can be presumed to have expired."""
        hint = seat.hint
        if hint is None or not self.spec.wait:
            return -inf if self.is_near_front else inf
        if hint.lease_term >= tenure.term:
            return inf if hint.lease_ms else -inf
        # The holder is starting or waiting for an earlier lease, or this voter has missed its lease.
        return seat.changed_s + (self.spec.bounds.lease_s if hint.lease_ms else self.election_s)

    def _record_round_trip(self, answer_s: float) -> None:
        self._answer_s = answer_s
        self.election_s = min(
            max(MIN_LEASE_QUERY_INTERVAL_S, _ROUND_TRIPS_PER_ELECTION * answer_s), FIRST_LEASE_S
        )

    def _read_at_s(self) -> float:
        """Return when to refresh the hints: periodically, or sooner to check on a vacancy or a lease."""
        watched = self.all if self.spec.takes_over and self.is_near_front else ()
        lease_ends_s = [
            seat.lease_until_s for seat in watched if seat.lease_until_s and not seat.is_expiry_notified
        ]
        return min(self._read_s + self._read_every_s(), self.vacancy_overdue_at_s(), *lease_ends_s)

    def _read_every_s(self) -> float:
        every_s = self.election_s * max(0.5, self.position.ahead)
        if self.is_local:  # only the first local waiter is notified, so the others poll in case it hangs
            return every_s if self.position.here else inf
        # Query the voters less often when they respond slowly.
        every_s = min(
            every_s, LONGEST_SLEEP_S * self.election_s / MIN_LEASE_QUERY_INTERVAL_S, UNANSWERED_QUEUE_RETRY_S
        )
        if self.is_served and not self.position.here and not any(seat.is_open for seat in self.all):
            unchanged_s = self._read_s - max(seat.changed_s for seat in self.all)
            every_s = max(every_s, min(unchanged_s / 10, _NON_VOTER_REFRESH_S))
        if self._unanswered_reads:
            every_s = max(
                every_s, backoff_s(self._unanswered_reads, 2 * self.election_s, UNANSWERED_QUEUE_RETRY_S)
            )
        return every_s

    def _read(self, session: Session, own: Place | None, deadline: Deadline) -> None:
        """Read the hints of all seats."""
        self.is_local = not self._is_agent_hung and has_local_queues(session, deadline)
        first, *others = self.all
        for seat in self.all:
            seat.notified_term = 0
        started_s = monotonic()
        first.note_hint(self._view.read(session, own, deadline, is_local=self.is_local))
        if first.hint is None:
            self._unanswered_reads += 1
            for seat in others:
                seat.note_hint(None)
        elif self.is_local:
            self._unanswered_reads = 0
            for seat in others:
                seat.note_hint(queue_of(session, seat.role, deadline=deadline))
        else:
            self._unanswered_reads = 0
            if self._quorum_s:
                self._record_round_trip(max(self._quorum_s, monotonic() - started_s))
            self._list_additional_seats(session, deadline)
        for seat in self.all:
            self._note_heartbeats(session, seat, deadline)

    def _list_additional_seats(self, session: Session, deadline: Deadline) -> None:
        """Read the other seats in one listing, and query a single seat only if its lease may be over."""
        first, *others = self.all
        if not others:
            return
        listed = read_seats(session, first.role, self.names, deadline).seats
        for seat, (_, _, tenure) in zip(others, listed[1:], strict=True):
            if not (self.spec.takes_over and may_expire(tenure)):
                seat.note_hint(RoleQueue(tenure))
            elif monotonic() >= seat.lease_until_s or (seat.hint and seat.hint.tenure != tenure):
                seat.note_hint(queue_of(session, seat.role, deadline=deadline))

    def _note_heartbeats(self, session: Session, seat: SeatState, deadline: Deadline) -> None:
        """Determine whether the local agent receives the seat's heartbeats, and will announce the expiry."""
        has_heartbeats = self.is_local and has_heartbeats_here(session, seat.role, deadline)
        seat.is_expiry_notified = has_heartbeats and self.is_served and not self.position.here
        if has_heartbeats and seat.hint is not None and not session.has_agent:
            # After the agent dies, the ledger shows the lease for another minute, so only a quorum is
            # reliable.
            seat.hint = seat.hint._replace(lease_ms=0)
            seat.lease_until_s = 0.0

"""Implements the wait loop, which decides when a run requests its role, and which seat.

`Run.acquire` alternates between `choose_seat`, which examines the seats (`seats.py`), and `sleep`, which
waits for a reason to check again. A waiting run joins the role's queue, and requests a seat when one is open
and the run is next. A non-waiting run does not join the queue, and gives up once all seats have been refused.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from functools import cache
from math import inf

from polity_cli.client.client import Client
from polity_cli.client.follow import Follower
from polity_cli.client.role_names import answered
from polity_cli.client.session import Session
from polity_cli.consensus.places import Place, RoleQueue
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import (
    Busy,
    Drained,
    LostElection,
    NoQuorum,
    NotFit,
    NotFounded,
    OutcomeUnknown,
    Paused,
    PolityError,
)
from polity_cli.operations.gate import Caller, admitted
from polity_cli.operations.seats import all_held, note_on_quorum, seats_to_request
from polity_cli.run.ancestor_lock import AncestorCheck
from polity_cli.run.candidacy import HolderInDoubt, already_running_error, lost_election_error
from polity_cli.run.frontend import Frontend
from polity_cli.run.queue import OwnPlace
from polity_cli.run.quorum_backoff import QuorumBackoff
from polity_cli.run.relapse import restart_delay_for
from polity_cli.run.seats import LONGEST_SLEEP_S, MIN_LEASE_QUERY_INTERVAL_S, POLL_S, Seats, SeatState
from polity_cli.run.slots.waiting_slot import WaitingSlot
from polity_cli.run.spec import QUERY_TIMEOUT_S, BlockSpec, RunSpec, ServiceSpec
from polity_cli.run.spread import StandbyBalancer
from polity_cli.run.use import is_service, record_use_if_held_permanently
from polity_cli.run.wait_messages import WaitMessages
from polity_cli.system.clock import Deadline, monotonic, uniform
from polity_cli.system.log import logger

_ASK_QUORUM_S = 5.0
"""How often the first waiter asks a quorum unless it sees renewals, in case its voter has missed a change."""
_MAX_INTERVAL_S = 55.0
"""The longest interval between a waiter's renewals and quorum queries.

It is below a minute, because a ledger rewrites entries that are a minute old.
"""
_INTERVAL_JITTER_S = 20.0
"""Up to half of this is subtracted from `_MAX_INTERVAL_S`, so that waiters do not all renew at once."""
_FIRST_RETRY_S = 0.05
"""The first retry delay.

It is short because a lease expires on the other voters just after it does locally, and an exiting run
releases its lock quickly.
"""
_LAST_TRY_S = 3.0
"""The minimum time for a final operation after the wait has timed out. It is enough even with hooks."""
_SEAT_TAKEN_ERRORS = LostElection | Busy
"""The errors that mean that a seat is taken."""
_NO_QUORUM_ERRORS = NoQuorum | OutcomeUnknown
"""The errors that mean that too few voters responded."""


class Waiter:
    """Waits between the attempts of one run, unless the user stops the run. All times are by `monotonic`."""

    def __init__(self, spec: RunSpec, client: Client, frontend: Frontend) -> None:
        self._spec = spec
        self._client = client
        self._frontend = frontend
        self.messages = WaitMessages(frontend)
        self._backoff = QuorumBackoff(_ASK_QUORUM_S)
        self._ancestors = AncestorCheck()
        self._slot = WaitingSlot(client)
        self._deadline_s = monotonic() + spec.wait_for_s
        self._jitter = uniform(0.5, 1.0)
        """A random factor that keeps runs that started together from sending queries at the same time."""
        self._max_interval_s = _MAX_INTERVAL_S - _INTERVAL_JITTER_S * (1 - self._jitter)
        self._node = ""
        self._seats: Seats | None = None
        self._seat = 0
        """The seat of the attempt that is under way, or 0."""
        self._place: OwnPlace | None = None
        self._balancer: StandbyBalancer | None = None
        """Set only while a single-seat service is queued. Other runs are never reordered."""
        self._follower: Follower | None = None
        self._why: PolityError | None = None
        """Why this run does not have the role; None before its first attempt."""
        self._asked_s = -inf
        """When a quorum last reported the holders of the seats."""
        self._eligible_s = -inf
        """When the node last passed its eligibility check."""
        self._delay_until_s = -inf
        """`sleep` ignores notifications until this time."""
        self._poll_at_s = -inf
        """`sleep` waits for notifications until this time."""
        self._recorded_term = 0
        """The latest term for which `record_use_if_held_permanently` has succeeded."""

    @property
    def is_following(self) -> bool:
        """Whether this run follows the seats of its role, under the name that it has resolved."""
        return self._seats is not None

    @property
    def is_asked(self) -> bool:
        """Whether a drain has asked this run to confirm that it can take over."""
        if self._place is None or self._seats is None:
            return False
        return self._place.is_asked(self._seats.queue)

    @property
    def why(self) -> PolityError | None:
        """The latest reason why this run does not have the role."""
        return self._why

    @property
    def has_time(self) -> bool:
        """Whether the run's time limit for waiting has not been reached yet."""
        return monotonic() < self._deadline_s

    @property
    def is_out_of_time(self) -> bool:
        """Whether a block's wait has timed out. A command that has won always waits for its predecessor."""
        return isinstance(self._spec.work, BlockSpec) and not (self._spec.wait and self.has_time)

    def may_try_next_seat(self, why: PolityError) -> bool:
        """Return whether this error refuses only one of several seats."""
        return self._spec.seats > 1 and self._seat > 0 and isinstance(why, _SEAT_TAKEN_ERRORS)

    def limited(self, timeout_s: float) -> float:
        """Return `timeout_s`, shortened so that it expires soon after the run's time limit for waiting."""
        return min(timeout_s, max(self._deadline_s - monotonic(), _LAST_TRY_S))

    def admitted(self, session: Session, caller: Caller) -> AbstractContextManager[None]:
        """Queue at the local gate (`operations/gate.py`) until admitted, or until the wait times out."""
        if session.has_agent and self._spec.wait:
            caller = Caller.BYPASS  # a failover must not wait
        return admitted(
            session,
            caller,
            self.limited(self._spec.timeout_s),
            wait_s=self._deadline_s - monotonic(),
            # The first job that cron starts cannot see the others yet.
            expects_backlog=bool(self._spec.slot),
            is_fixed=self._deadline_s < inf,
            on_wait=self._frontend.show_progress,
        )

    def choose_seat(
        self, session: Session, spec: RunSpec, priority: int, check_eligible: Callable[[], None]
    ) -> int:
        """Return the number of the seat to request now, or 0 if the run should `sleep`.

        `check_eligible` raises NotFit if this node may not take the role. Raises PolityError, also when the
        job has waited as long as it may.
        """
        if self._seats is not None and self._seat and not self._backoff.failures:
            self._seats.note_quorum(session.answer_s)
        self._seat = 0
        self._node = session.node
        check_eligible = cache(check_eligible)  # `only_if` runs once for each attempt
        if self._seats is None:
            check_eligible()
            self._seats = Seats(session, spec)
            self._spec = spec
        self._update_priority(session, self._seats, priority)
        check_at_s = self._backoff.next_check_s(session, self._spec, self._seats, self._jitter)
        if check_at_s is not None:
            self._check_deadline()
            self._poll_at_s = check_at_s
            return 0
        seat = self._poll_seats(session, self._seats, priority, check_eligible)
        if seat:
            check_eligible()
            self._seat = seat
        elif deadlock := self._ancestors.deadlock(session, self._spec, self._seats.all):
            self._deadline_s = monotonic()  # so that the run does not try again
            raise deadlock
        return seat

    def after_failure(
        self, why: PolityError, tenure: Tenure | None = None, *, has_role: bool = False
    ) -> None:
        """Report a failed attempt, and schedule the next. `tenure` is the holder's tenure, if known."""
        self._why = why
        is_intermediate = isinstance(why, HolderInDoubt) or self.may_try_next_seat(why)
        if self._spec.wait or not is_intermediate:
            self.messages.report_cause(self._spec, why)
        if has_role or self._seats is None:
            self._schedule_retry(why, has_role=has_role)
        elif isinstance(why, _SEAT_TAKEN_ERRORS):
            self._note_refusal(self._seats, why, tenure)
        elif isinstance(why, _NO_QUORUM_ERRORS):
            self._record_no_quorum(self._seats)
        else:
            self._schedule_retry(why, has_role=False)

    def sleep(self, *, has_role: bool = False) -> None:
        """Sleep until there is a reason to check again. Raises SlotTaken if another run has replaced it."""
        poll_at_s = min(self._poll_at_s, self._deadline_s)
        self._poll_at_s = -inf
        if max(poll_at_s, self._delay_until_s) <= monotonic():
            return
        self._slot.check(self._spec, self._why, has_role=has_role)
        self._frontend.stop.wait(self._delay_until_s - monotonic())
        if self._seats is not None and poll_at_s > monotonic():
            self._await_notification(self._seats, poll_at_s - monotonic())
        self._slot.check(self._spec, self._why, has_role=has_role)

    def leave_queue(self, session: Session) -> None:
        """Leave the queue, because the run has won the role or is not allowed to take it."""
        if self._place is not None:
            self._place.leave(session)
        seats = self._seats
        self._stop_following()
        if not self._spec.wait:
            self._seats = seats  # remember the refused seats, in case the run loses its seat before it starts

    def give_up(self) -> None:
        """Leave the queue at the end of the run, so that the next waiter is not delayed."""
        if self._place is not None and not self._backoff.failures:
            with suppress(PolityError), self._client.session(limit_s=MIN_LEASE_QUERY_INTERVAL_S) as session:
                self.leave_queue(session)

    def close(self) -> None:
        self._stop_following()
        self._slot.close()

    # After a failed attempt

    def _schedule_retry(self, why: PolityError, *, has_role: bool) -> None:
        """Schedule a timed retry, because no notification will arrive for this kind of error."""
        delay_s = self._spec.bounds.check_s
        if isinstance(why, NotFit):
            delay_s = max(delay_s, MIN_LEASE_QUERY_INTERVAL_S)
        if isinstance(why, Drained | Paused):
            delay_s = min(delay_s, LONGEST_SLEEP_S)
        self._delay_until_s = monotonic() + delay_s * uniform(0.5, 1.0)
        if not has_role:
            self._delay_until_s = min(self._delay_until_s, self._deadline_s)

    def _record_no_quorum(self, seats: Seats) -> None:
        """Record that no quorum answered, which delays the next attempt."""
        self._backoff.note_failure()
        self._jitter = uniform(0.5, 1.0)
        if seats.has_position:
            seats.is_outdated = True

    def _note_refusal(self, seats: Seats, why: PolityError, tenure: Tenure | None) -> None:
        """Mark the attempted seat as unavailable.

        This is temporary if the run waits, or if the holder may be dead.
        """
        now_s = monotonic()
        seat = seats.all[self._seat - 1]
        self._backoff.failures = 0
        if tenure is not None:
            seat.note(tenure)
        if self._spec.wait:
            self._asked_s = now_s
            seat.not_before_s = now_s + self._delay_after_refusal_s(seats, now_s - seat.open_since_s)
            seat.doubted_s = -inf
            seat.is_refused = False
        else:
            self._asked_s = -inf
            seat.doubted_s = now_s if isinstance(why, HolderInDoubt) else -inf
            seat.is_refused = not seat.is_in_doubt

    def _delay_after_refusal_s(self, seats: Seats, open_s: float) -> float:
        """Return the delay before requesting a seat again that has appeared open for `open_s`."""
        usual_s = max(self._spec.bounds.check_s, MIN_LEASE_QUERY_INTERVAL_S)
        if seats.queue is None and self._spec.seats == 1:  # there are no hints to time the retry
            return self._jitter * usual_s * seats.delay_factor
        # The pause doubles while the seat seems open.
        longest_s = min(usual_s, _ASK_QUORUM_S) * seats.delay_factor
        return min(max(_FIRST_RETRY_S, open_s), longest_s)

    # Sleeping

    def _await_notification(self, seats: Seats, timeout_s: float) -> None:
        """Sleep until a notification concerns this run, or for at most `timeout_s`."""
        follower = self._follow(seats)
        if self._may_miss_notifications(seats, follower):
            timeout_s = min(timeout_s, POLL_S)
        is_urgent = seats.is_local and not seats.position.ahead
        until_s = monotonic() + timeout_s
        wake_s = until_s
        while terms := follower.wait(wake_s - monotonic(), is_urgent=is_urgent):
            seats.is_served = follower.is_served
            if seats.record_notifications(terms):
                # With a hook, every local waiter sees the change, and too many would query the voters.
                is_first_here = self._place is not None and not seats.position.here
                if seats.queue is not None and (seats.is_served or is_first_here):
                    seats.is_outdated = True
                return
            wake_s = min(until_s, seats.vacancy_overdue_at_s())

    def _follow(self, seats: Seats) -> Follower:
        """Return the subscription to changes of the seats, opening it on the first call."""
        if self._follower is None:
            self._follower = self._client.follow(
                self._node, seats.names, self._frontend.stop, with_queue=True, place=self._own_place
            )
        return self._follower

    def _close_follower(self) -> None:
        if self._follower is not None:
            self._follower.close()
            self._follower = None

    def _may_miss_notifications(self, seats: Seats, follower: Follower) -> bool:
        """Return whether notifications from this node's voter may fail to reach this run."""
        if not seats.is_local:
            return False
        if self._place and seats.queue and self._place.has_expired_local_waiter(seats.queue):
            return True
        return follower.is_blind

    def _stop_following(self) -> None:
        if self._place is not None:
            self._place.close()
        self._close_follower()
        self._place = None
        self._balancer = None
        self._seats = None

    # Looking at the seats

    def _poll_seats(
        self, session: Session, seats: Seats, priority: int, check_eligible: Callable[[], None]
    ) -> int:
        """Perform any due queue maintenance. Return the number of the seat to request now, or 0."""
        is_first_poll = self._why is None
        while not self._frontend.stop.is_set():
            if not self._update(session, seats, is_first_poll=is_first_poll):
                return 1  # the election bootstraps the cluster, or reports what is missing
            due_s, seat = seats.next_opening(session, self._asked_s)
            now_s = monotonic()
            is_due = now_s >= due_s

            # A new run that finds an open seat skips the queue, which saves messages.
            skips_queue = is_first_poll and is_due and not priority
            if self._spec.wait and self._place is None and not skips_queue:
                self._join_queue(session, seats, priority)
                continue

            if is_due:
                if self._start_restart_delay(session, seats.all[seat - 1]):
                    continue
                _log_candidacy(seats, seats.all[seat - 1])
                return seat

            ask_at_s = self._ask_at_s(session, seats)
            if now_s >= ask_at_s:
                self._ask_quorum(session, seats)
                self._check_deadline()
                continue

            if not self._may_get_seat(seats):
                raise all_held(session, seats.as_last_held(), takes_over=self._spec.takes_over)

            renew_at_s = self._renew_at_s(seats)
            if self._place is not None and now_s >= min(renew_at_s, self._eligible_s + LONGEST_SLEEP_S):
                check_eligible()
                self._eligible_s = monotonic()
                if now_s >= renew_at_s:
                    self._renew(session, self._place, seats)
                continue

            if self._move_back_for_balance(session, seats):
                continue

            balance_at_s = inf if self._balancer is None else self._balancer.wake_at_s
            self._poll_at_s = min(due_s, ask_at_s, renew_at_s, balance_at_s, seats.poll_at_s())
            return 0
        return 0

    def _may_get_seat(self, seats: Seats) -> bool:
        """Return whether a seat that is closed now may still open for this run."""
        return self._spec.wait or any(seat.is_in_doubt for seat in seats.all)

    def _update(self, session: Session, seats: Seats, *, is_first_poll: bool) -> bool:
        """Refresh the hints and the queue position. Return False to go straight to an election instead."""
        try:
            if self._may_get_seat(seats):
                seats.update(session, self._own_place)
        except NotFounded:
            return False
        except NoQuorum:
            if is_first_poll and self._spec.seats == 1:
                return False
            raise
        if self._spec.seats > 1 and self._why is None:
            self._ask_quorum(session, seats)  # the ledger may not know yet of a seat that this node holds
        seats.update_position(session)
        return True

    def _start_restart_delay(self, session: Session, seat: SeatState) -> bool:
        """Delay the request for a vacant seat if its runs keep failing their health checks.

        Return whether a delay was started. Raises NoQuorum.
        """
        spec = self._spec
        is_checked = spec.health is not None or isinstance(spec.work, ServiceSpec)
        is_checked_service = is_checked and spec.wait and not spec.slot
        if not is_checked_service or seat.paused_until_s is not None:
            return False
        vacancy = seat.tenure
        if vacancy is None or not vacancy.is_vacant or vacancy.is_initial:
            return False
        with self.admitted(session, Caller.OTHER):
            delay = restart_delay_for(session, spec, seat.role, vacancy)
        if delay is None:
            seat.paused_until_s = monotonic()
            return False
        delay_s, why = delay
        seat.paused_until_s = monotonic() + delay_s
        self._why = why
        self.messages.report_cause(self._spec, why)
        return True

    # The place in the queue

    @property
    def _own_place(self) -> Place | None:
        return None if self._place is None else self._place.place

    def _update_priority(self, session: Session, seats: Seats, priority: int) -> None:
        """Rejoin the queue if this run's priority has changed, unless the voters are unreachable."""
        if self._place is None or self._place.place.priority == priority or self._backoff.failures:
            return
        self._place.leave(session)
        self._place.close()
        self._join_queue(session, seats, priority)

    def _join_queue(self, session: Session, seats: Seats, priority: int) -> None:
        self._close_follower()  # The subscription refers to the old queue entry.
        self._eligible_s = monotonic()
        self._place = OwnPlace(session, self._spec.role, priority, seats.queue or RoleQueue())
        self._balancer = (
            StandbyBalancer(self._spec.role) if is_service(self._spec) and self._spec.seats == 1 else None
        )
        logger.debug(
            "%s: joining the queue with priority %d; lower numbers come first", self._spec.role, priority
        )
        self._renew(session, self._place, seats)
        # The first standby may want to move behind this one.
        if self._balancer is not None and seats.position.ahead:
            self._place.wake_others(session)
        seats.is_outdated = seats.queue is not None
        if priority:
            seats.await_better_priorities(self._deadline_s)

    def _move_back_for_balance(self, session: Session, seats: Seats) -> bool:
        """Move to the end of the queue if that balances the load (`spread.py`). Return whether it did."""
        if self._balancer is None or self._place is None or seats.queue is None:
            return False
        if not self._balancer.should_step_back(session, seats):
            return False
        self._close_follower()  # The subscription refers to the old queue entry.
        self._place.step_back(seats.queue)
        self._renew(session, self._place, seats)
        self._place.wake_others(session)
        seats.is_outdated = True
        return True

    def _renew_at_s(self, seats: Seats) -> float:
        if self._place is None:
            return inf
        return self._place.renew_at_s(self._max_interval_s, seats.queue)

    def _renew(self, session: Session, place: OwnPlace, seats: Seats) -> None:
        with self.admitted(session, Caller.OTHER):
            place.renew(session, seats.queue, Deadline(self.limited(QUERY_TIMEOUT_S)))
        self._backoff.failures = 0
        seats.note_quorum(session.answer_s)

    # Asking a quorum

    def _ask_at_s(self, session: Session, seats: Seats) -> float:
        """Return when to ask a quorum next. A run that does not wait asks once more before it gives up."""
        if not self._spec.wait:
            is_unasked = self._spec.seats > 1 and self._asked_s == -inf
            return -inf if is_unasked else inf
        if seats.position.ahead and any(self._seems_transferred_here(session, seat) for seat in seats.all):
            return -inf
        latest_s = min(self._asked_s + self._max_interval_s, self._deadline_s)
        if not seats.is_near_front:
            return latest_s
        check_s = self._spec.bounds.check_s
        first_waiters_s = max(check_s, _ASK_QUORUM_S if seats.queue else MIN_LEASE_QUERY_INTERVAL_S)
        every_s = first_waiters_s * (1 + seats.position.ahead)
        regular_s = self._asked_s + self._jitter * every_s
        # While this run sees the holders renew their leases, a query would return nothing new.
        unrenewed_s = seats.renewed_s(self._asked_s) + LONGEST_SLEEP_S + check_s
        return min(max(regular_s, unrenewed_s), latest_s)

    def _seems_transferred_here(self, session: Session, seat: SeatState) -> bool:
        """Return whether the hints show that this node holds an open seat, and no quorum has said so yet."""
        return seat.is_held_by(session.node) and self._asked_s <= seat.open_since_s < inf

    def _ask_quorum(self, session: Session, seats: Seats) -> None:
        """Find out and report why this run still waits. Raises NoQuorum, SerfError."""
        spec = self._spec
        with self.admitted(session, Caller.OTHER):
            why = (
                self._query_holder(session, seats)
                if spec.seats == 1
                else self._ask_about_seats(session, seats)
            )
        self._asked_s = monotonic()
        self._backoff.failures = 0
        seats.note_quorum(session.answer_s)
        if why is not None:
            self._why = why
            if spec.wait:
                self.messages.report_cause(self._spec, why)
        elif not any(_is_restart_delayed(seat) for seat in seats.all):
            self._why = Busy(
                f"other processes are ahead in the queue for {spec.role}", hint="see `polity who`"
            )

    def _query_holder(self, session: Session, seats: Seats) -> PolityError | None:
        """Query a single-seat role. Return the error that reports its holder, or None if it is vacant."""
        role = self._spec.role
        outcome = session.query(role, deadline=Deadline(self.limited(self._spec.query_timeout_s)))
        tenure = answered(role, outcome, session.voter_list())
        seats.all[0].note(tenure)
        if tenure.holder == session.node:
            return already_running_error(session, role)
        if tenure.term != self._recorded_term and record_use_if_held_permanently(session, self._spec, tenure):
            self._recorded_term = tenure.term
        if tenure.is_vacant:
            return None
        return lost_election_error(session, self._spec, outcome)

    def _ask_about_seats(self, session: Session, seats: Seats) -> PolityError | None:
        """Query several seats, and show any warnings once. Returns None if a seat is free."""
        spec = self._spec
        seating = seats_to_request(session, spec.role, seats.names, Deadline(self.limited(spec.timeout_s)))
        for state, seat in zip(seats.all, seating.seats, strict=True):
            state.note(seat.tenure)
        self.messages.note_once("others", seating.note_on_others())
        if "quorum" not in self.messages.noted:
            with suppress(NotFounded):
                self.messages.note_once("quorum", note_on_quorum(session, spec.role, spec.seats))
        if len(seating.held) == spec.seats or seating.is_paused:
            return all_held(session, seating, takes_over=spec.takes_over)
        return None

    def _check_deadline(self) -> None:
        """Raise the error that caused the wait, if the run's time limit for waiting has been reached."""
        if not self.has_time and self._why is not None:
            raise self._why


def _is_restart_delayed(seat: SeatState) -> bool:
    return seat.paused_until_s is not None and seat.paused_until_s > monotonic()


def _log_candidacy(seats: Seats, seat: SeatState) -> None:
    logger.debug(
        "%s: requesting the role, because it appears to be available: %s, %s ms of lease left; waiters "
        "ahead: %d",
        seat.role,
        seat.tenure or "holder unknown",
        "unknown" if seat.hint is None else seat.hint.lease_ms,
        seats.position.ahead,
    )

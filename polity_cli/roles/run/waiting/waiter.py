"""Implements the wait loop, which decides when a run requests its role, and which seat.

A run alternates between `choose_seat`, which examines the seats (`seats.py`), and `sleep`, which
waits for a reason to check again. A waiting run joins the role's queue, and requests a seat when one is open
and the run is next. A non-waiting run does not join the queue, and gives up once all seats have been refused.
"""

from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import cache
from math import inf

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.direct_reads import not_waiting_for_agent
from polity_cli.core.operations.gate import Caller
from polity_cli.core.transport.direct import AGENT_HUNG_S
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
from polity_cli.roles.run.conflicts import Halted, HolderInDoubt, all_seats_error
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.slots.waiting_slot import WaitingSlot
from polity_cli.roles.run.spec import RunSpec, ServiceSpec
from polity_cli.roles.run.waiting.ancestor_lock import AncestorCheck
from polity_cli.roles.run.waiting.holder_queries import ASK_QUORUM_S, HolderQueries
from polity_cli.roles.run.waiting.notifications import SeatNotifications
from polity_cli.roles.run.waiting.queue_member import QueueMember
from polity_cli.roles.run.waiting.quorum_backoff import QuorumBackoff
from polity_cli.roles.run.waiting.relapse import restart_delay_for
from polity_cli.roles.run.waiting.seats import LONGEST_SLEEP_S, MIN_LEASE_QUERY_INTERVAL_S, Seats, SeatState
from polity_cli.roles.run.waiting.wait_limit import WaitLimit
from polity_cli.roles.run.waiting.wait_messages import WaitMessages
from polity_cli.system.clock import monotonic, uniform
from polity_cli.system.log import logger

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
_SEAT_TAKEN_ERRORS = LostElection | Busy
"""The errors that mean that a seat is taken."""
_NO_QUORUM_ERRORS = NoQuorum | OutcomeUnknown
"""The errors that mean that too few voters responded."""


class Waiter:
    """Waits between the attempts of one run, unless the user stops the run. All times are by `monotonic`."""

    def __init__(self, spec: RunSpec, client: Client, frontend: Frontend) -> None:
        self.limit = WaitLimit(spec, frontend)
        self.messages = WaitMessages(frontend)
        self.attempt_scope = ExitStack()
        """Entered around each attempt. It ends the `not_waiting_for_agent` that a hung agent causes."""
        self._spec = spec
        self._client = client
        self._frontend = frontend
        self._jitter = uniform(0.5, 1.0)
        """A random factor that keeps runs that started together from sending queries at the same time."""
        max_interval_s = _MAX_INTERVAL_S - _INTERVAL_JITTER_S * (1 - self._jitter)
        self._backoff = QuorumBackoff(ASK_QUORUM_S)
        self._notifications = SeatNotifications(client, frontend)
        self._member = QueueMember(self.limit, self._backoff, self._notifications, max_interval_s)
        self._queries = HolderQueries(self.limit, self.messages, max_interval_s)
        self._ancestors = AncestorCheck()
        self._slot = WaitingSlot(client)
        self._node = ""
        self._seats: Seats | None = None
        self._seat = 0
        """The seat of the attempt that is under way, or 0."""
        self._why: PolityError | None = None
        """Why this run does not have the role; None before its first attempt."""
        self._delay_until_s = -inf
        """`sleep` ignores notifications until this time."""
        self._poll_at_s = -inf
        """`sleep` waits for notifications until this time."""

    @property
    def is_following(self) -> bool:
        """Whether this run follows the seats of its role, under the name that it has resolved."""
        return self._seats is not None

    @property
    def is_asked(self) -> bool:
        """Whether a drain has asked this run to confirm that it can take over."""
        if self._member.entry is None or self._seats is None:
            return False
        return self._member.entry.is_asked(self._seats.queue)

    @property
    def why(self) -> PolityError | None:
        """The latest reason why this run does not have the role."""
        return self._why

    def may_try_next_seat(self, why: PolityError) -> bool:
        """Return whether this error refuses only one of several seats."""
        return self._spec.seats > 1 and self._seat > 0 and isinstance(why, _SEAT_TAKEN_ERRORS)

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
        self._member.update_priority(session, self._seats, priority)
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
            self.limit.expire()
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
        poll_at_s = min(self._poll_at_s, self.limit.deadline_s)
        self._poll_at_s = -inf
        if max(poll_at_s, self._delay_until_s) <= monotonic():
            return
        self._slot.check(self._spec, self._why, has_role=has_role)
        self._frontend.stop.wait(self._delay_until_s - monotonic())
        if self._seats is not None and poll_at_s > monotonic():
            self._notifications.wait(self._node, self._seats, self._member.entry, poll_at_s - monotonic())
        self._slot.check(self._spec, self._why, has_role=has_role)

    def leave_queue(self, session: Session) -> None:
        """Leave the queue, because the run has won the role or is not allowed to take it."""
        if self._member.entry is not None:
            self._member.entry.leave(session)
        self._member.close()
        # A run that does not wait remembers the refused seats, in case it loses its own before it starts.
        if self._spec.wait:
            self._seats = None

    def give_up(self) -> None:
        """Leave the queue at the end of the run, so that the next waiter is not delayed."""
        if self._member.entry is not None and not self._backoff.failures:
            with suppress(PolityError), self._client.session(limit_s=MIN_LEASE_QUERY_INTERVAL_S) as session:
                self.leave_queue(session)

    def close(self) -> None:
        self._member.close()
        self._seats = None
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
            self._delay_until_s = min(self._delay_until_s, self.limit.deadline_s)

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
            self._queries.asked_s = now_s
            seat.not_before_s = now_s + self._delay_after_refusal_s(seats, now_s - seat.open_since_s)
            seat.doubted_s = -inf
            seat.is_refused = False
        else:
            self._queries.asked_s = -inf
            seat.doubted_s = now_s if isinstance(why, HolderInDoubt) else -inf
            seat.is_refused = not seat.is_in_doubt

    def _delay_after_refusal_s(self, seats: Seats, open_s: float) -> float:
        """Return the delay before requesting a seat again that has appeared open for `open_s`."""
        usual_s = max(self._spec.bounds.check_s, MIN_LEASE_QUERY_INTERVAL_S)
        if seats.queue is None and self._spec.seats == 1:  # there are no hints to time the retry
            return self._jitter * usual_s * seats.delay_factor
        # The pause doubles while the seat seems open.
        longest_s = min(usual_s, ASK_QUORUM_S) * seats.delay_factor
        return min(max(_FIRST_RETRY_S, open_s), longest_s)

    # Looking at the seats

    def _poll_seats(
        self, session: Session, seats: Seats, priority: int, check_eligible: Callable[[], None]
    ) -> int:
        """Perform any due queue maintenance. Return the number of the seat to request now, or 0."""
        is_first_poll = self._why is None
        while not self._frontend.stop.is_set():
            if not self._update(session, seats, is_first_poll=is_first_poll):
                return 1  # the election bootstraps the cluster, or reports what is missing
            # A pause that has left the seat open for the whole wait has probably been killed.
            is_last_poll = not self.limit.has_time
            seats.update_position(session, counts_pauses=not is_last_poll)
            due_s, seat = seats.next_opening(session, self._queries.asked_s)
            now_s = monotonic()
            is_due = now_s >= due_s

            # A new run that finds an open seat skips the queue, which saves messages.
            skips_queue = is_first_poll and is_due and not priority
            if self._spec.wait and self._member.entry is None and not skips_queue:
                self._member.join(session, seats, priority)
                continue

            if is_due:
                if self._start_restart_delay(session, seats.all[seat - 1]):
                    continue
                _log_candidacy(seats, seats.all[seat - 1])
                return seat

            ask_at_s = self._queries.ask_at_s(session, seats, self._jitter)
            if now_s >= ask_at_s:
                self._ask_quorum(session, seats)
                if is_last_poll or due_s == inf:  # an open seat gets a last poll
                    self._check_deadline()
                continue

            if not self._may_get_seat(seats):
                raise all_seats_error(session, self._spec, seats.as_last_held())

            if self._member.maintain(session, seats, now_s, check_eligible):
                continue

            # A check of a silent agent must not delay a request for the role, or the end of the wait.
            is_idle = self._spec.wait and min(due_s, self.limit.deadline_s) > now_s + AGENT_HUNG_S
            if is_idle and seats.check_agent(session):
                continue

            self._poll_at_s = min(due_s, ask_at_s, self._member.maintain_at_s(seats), seats.poll_at_s())
            return 0
        return 0

    def _may_get_seat(self, seats: Seats) -> bool:
        """Return whether a seat that is closed now may still open for this run."""
        return self._spec.wait or any(seat.is_in_doubt for seat in seats.all)

    def _update(self, session: Session, seats: Seats, *, is_first_poll: bool) -> bool:
        """Refresh the hints. Return False to go straight to an election instead."""
        try:
            if self._may_get_seat(seats):
                if seats.is_agent_hung:
                    self.attempt_scope.enter_context(not_waiting_for_agent(session))
                seats.update(session, self._member.place, self.limit.limited(seats.spec.timeout_s))
        except NotFounded:
            return False
        except NoQuorum:
            if is_first_poll and self._spec.seats == 1:
                return False
            raise
        if self._spec.seats > 1 and self._why is None:
            self._ask_quorum(session, seats)  # the ledger may not know yet of a seat that this node holds
        return True

    def _start_restart_delay(self, session: Session, seat: SeatState) -> bool:
        """Delay the request for a vacant seat if its runs keep failing their health checks.

        Return whether a delay was started. Raises NoQuorum.
        """
        spec = self._spec
        is_checked = spec.health is not None or isinstance(spec.work, ServiceSpec)
        is_checked_service = is_checked and spec.wait and not spec.is_job
        if not is_checked_service or seat.paused_until_s is not None:
            return False
        vacancy = seat.tenure
        if vacancy is None or not vacancy.is_vacant or vacancy.is_initial:
            return False
        with self.limit.admitted(session, Caller.OTHER):
            delay = restart_delay_for(session, spec, seat.role, vacancy)
        if delay is None:
            seat.paused_until_s = monotonic()
            return False
        delay_s, why = delay
        seat.paused_until_s = monotonic() + delay_s
        self._why = why
        self.messages.report_cause(self._spec, why)
        return True

    def _ask_quorum(self, session: Session, seats: Seats) -> None:
        """Find out and report why this run still waits. Raises NoQuorum, SerfError."""
        spec = self._spec
        why = self._queries.ask(session, seats)
        self._backoff.failures = 0
        if why is not None:
            self._why = why
            if spec.wait:
                self.messages.report_cause(self._spec, why)
        elif not (self._is_halted_here(seats) or any(_is_restart_delayed(seat) for seat in seats.all)):
            self._why = Busy(
                f"other processes are ahead in the queue for {spec.role}", hint="see `polity who`"
            )

    def _is_halted_here(self, seats: Seats) -> bool:
        """Return whether this node's own halt refused the run. To a query, such a seat looks free."""
        return isinstance(self._why, Halted) and any(seat.is_held_by(self._node) for seat in seats.all)

    def _check_deadline(self) -> None:
        """Raise the error that caused the wait, if the run's time limit for waiting has been reached."""
        if not self.limit.has_time and self._why is not None:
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

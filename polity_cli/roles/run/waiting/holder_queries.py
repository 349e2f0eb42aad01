"""Asks a quorum who holds the seats of a waiting run, because its hints may be outdated."""

from contextlib import suppress
from math import inf

from polity_cli.core.client.role_names import answered
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.gate import Caller
from polity_cli.core.operations.holder_kinds import may_be_elected
from polity_cli.core.operations.seats import note_on_quorum, seats_to_request
from polity_cli.errors import NotFounded, PolityError
from polity_cli.roles.run.conflicts import all_seats_error, already_running_error, lost_election_error
from polity_cli.roles.run.run_locks import has_runner
from polity_cli.roles.run.use import check_no_election, record_use_if_held_permanently
from polity_cli.roles.run.waiting.queue import own_address
from polity_cli.roles.run.waiting.seats import LONGEST_SLEEP_S, MIN_LEASE_QUERY_INTERVAL_S, Seats, SeatState
from polity_cli.roles.run.waiting.wait_limit import WaitLimit
from polity_cli.roles.run.waiting.wait_messages import WaitMessages
from polity_cli.system.clock import Deadline, monotonic

ASK_QUORUM_S = 5.0
"""How often the first waiter asks a quorum unless it sees renewals, in case its voter has missed a change."""


class HolderQueries:
    """Schedules and sends the queries of one run. All times are by `monotonic`."""

    def __init__(self, limit: WaitLimit, messages: WaitMessages, max_interval_s: float) -> None:
        self.asked_s = -inf
        """When a quorum last reported the holders of the seats."""
        self._limit = limit
        self._messages = messages
        self._max_interval_s = max_interval_s
        self._recorded_term = 0
        """The latest term for which `record_use_if_held_permanently` has succeeded."""
        self._is_known_lock = False
        """Whether a quorum has shown that the role is not recorded as an election."""

    def ask_at_s(self, session: Session, seats: Seats, jitter: float) -> float:
        """Return when to ask a quorum next. A run that does not wait asks once more before it gives up."""
        if not seats.spec.wait:
            is_unasked = seats.spec.seats > 1 and self.asked_s == -inf
            return -inf if is_unasked else inf
        if seats.position.ahead and any(self._seems_transferred_here(session, seat) for seat in seats.all):
            return -inf
        latest_s = min(self.asked_s + self._max_interval_s, self._limit.deadline_s)
        if not seats.is_near_front:
            return latest_s
        check_s = seats.spec.bounds.check_s
        first_waiters_s = max(check_s, ASK_QUORUM_S if seats.queue else MIN_LEASE_QUERY_INTERVAL_S)
        every_s = first_waiters_s * (1 + seats.position.ahead)
        regular_s = self.asked_s + jitter * every_s
        # While this run sees the holders renew their leases, a query would return nothing new.
        unrenewed_s = seats.renewed_s(self.asked_s) + LONGEST_SLEEP_S + check_s
        return min(max(regular_s, unrenewed_s), latest_s)

    def ask(self, session: Session, seats: Seats) -> PolityError | None:
        """Return the error that reports the holders, or None if a seat is free. Raises PolityError."""
        query = self._query_holder if seats.spec.seats == 1 else self._ask_about_seats
        with self._limit.admitted(session, Caller.OTHER):
            why = query(session, seats)
        self.asked_s = monotonic()
        seats.note_quorum(session.answer_s)
        return why

    def _check_no_election(self, session: Session, seats: Seats, tenure: Tenure) -> None:
        """Keep a lock from waiting for an election's role. The winner checks again, so once is enough."""
        if may_be_elected(tenure) and not self._is_known_lock:
            check_no_election(session, seats.spec, tenure)
            self._is_known_lock = True

    def _seems_transferred_here(self, session: Session, seat: SeatState) -> bool:
        """Return whether the hints show that this node holds an open seat, and no quorum has said so yet."""
        return seat.is_held_by(session.node) and self.asked_s <= seat.open_since_s < inf

    def _query_holder(self, session: Session, seats: Seats) -> PolityError | None:
        """Query a single-seat role. Return the error that reports its holder, or None if it is free."""
        role = seats.spec.role
        outcome = session.query(role, deadline=Deadline(self._limit.limited(seats.spec.query_timeout_s)))
        tenure = answered(role, outcome, session.voter_list())
        seats.all[0].note(tenure)
        self._check_no_election(session, seats, tenure)
        if tenure.holder == session.node:
            # A role without a lease, as after --keep, stays with the node when no run uses it.
            is_in_use = tenure.kind.expires or has_runner(
                session.namespace, session.node, role, agent=own_address(session)
            )
            return already_running_error(session, role) if is_in_use else None
        if tenure.term != self._recorded_term and record_use_if_held_permanently(session, seats.spec, tenure):
            self._recorded_term = tenure.term
        if tenure.is_vacant:
            return None
        return lost_election_error(session, seats.spec, outcome)

    def _ask_about_seats(self, session: Session, seats: Seats) -> PolityError | None:
        """Query several seats, and show any warnings once. Returns None if a seat is free."""
        spec = seats.spec
        seating = seats_to_request(
            session, spec.role, seats.names, Deadline(self._limit.limited(spec.timeout_s))
        )
        for state, seat in zip(seats.all, seating.seats, strict=True):
            state.note(seat.tenure)
            self._check_no_election(session, seats, seat.tenure)
        self._messages.note_once("others", seating.note_on_others())
        if "quorum" not in self._messages.noted:
            with suppress(NotFounded):
                self._messages.note_once("quorum", note_on_quorum(session, spec.role, spec.seats))
        if len(seating.held) == spec.seats or seating.is_paused:
            return all_seats_error(session, spec, seating)
        return None

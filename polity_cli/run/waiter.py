"""When a run that could not get its role stands for it again.

A waiter has a place in the role's queue, follows the role by hints (`hints.py`), and stands when a seat is
open and its turn has come (`openings.py`). A run that does not wait tries each seat once (`seat_round.py`).
"""

import random
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from math import inf
from time import monotonic, sleep

from polity_cli.client.connect import open_session
from polity_cli.client.gate import Caller, admitted
from polity_cli.client.role_names import answered
from polity_cli.client.seats import (
    Seating,
    all_held,
    note_on_quorum,
    seat_name,
    seat_names,
    seats_to_stand_for,
)
from polity_cli.client.session import Session
from polity_cli.config.settings import Settings
from polity_cli.consensus.places import Place, RoleQueue
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import (
    Busy,
    LostElection,
    NoQuorum,
    NotFit,
    NotFounded,
    OutcomeUnknown,
    PolityError,
    SlotTaken,
)
from polity_cli.run.candidacy import HolderInDoubt, lost_to, run_under_way
from polity_cli.run.frontend import Frontend
from polity_cli.run.hints import Hints
from polity_cli.run.job import QUERY_TIMEOUT_S, Job
from polity_cli.run.openings import Opening, SeatNews, next_opening
from polity_cli.run.queue import OwnPlace
from polity_cli.run.seat_hints import SeatHints
from polity_cli.run.seat_round import SeatRound
from polity_cli.run.slots.runs import SHARED_ROLE_HINT
from polity_cli.run.slots.slot_lock import SlotLock, slot_lock_of
from polity_cli.run.takeover import FIRST_LEASE_S
from polity_cli.system.clock import Deadline

_STOP_CHECK_S = 0.25
_ASK_QUORUM_S = 5.0
"""How often the first waiter asks a quorum although it has hints, in case its voter has missed a change."""
_FIRST_RETRY_S = 0.05
_DOUBT_S = 1.0
_ANSWERS_PER_START = 5
_LAST_TRY_S = 3.0
_LONGEST_PAUSE_S = 60.0
_AGENTS_PAUSE_S = 15.0
"""Unanswered questions do not pile up at agents as they do at hooks."""
_SESSION_S = 60.0
"""After this time a waiter reads its settings again and opens a new session."""


class Waiter:
    """Waits between the attempts of one run, unless the user stops the run. `seat` is the next to try."""

    def __init__(self, job: Job, settings: Callable[[], Settings], frontend: Frontend) -> None:
        self.seat = 1
        self._job = job
        self._settings = settings
        self._frontend = frontend
        self._limit_s = monotonic() + job.wait_for_s
        self._turn: SlotLock | None = None
        self._last_topic: object = None
        self._why: PolityError | None = None
        """Why this run does not have the role; None before its first attempt."""
        self._hints: Hints | None = None
        self._own: OwnPlace | None = None
        self._failures = 0
        """How often in a row no quorum has answered."""
        self._backs_off = False
        self._seats = [SeatNews(n, seat_name(job.role, n)) for n in range(1, job.seats + 1)]
        self._round = SeatRound(takes_over=job.takes_over) if job.seats > 1 and not job.wait else None
        self._lost_in: Tenure | None = None
        self._asked_s = -inf
        self._notes: set[str] = set()
        self._alive: frozenset[str] = frozenset()
        self._alive_at_s = -inf

    @property
    def has_place(self) -> bool:
        return self._own is not None

    @property
    def has_time(self) -> bool:
        """False once the job has waited as long as it may."""
        return monotonic() < self._limit_s

    def may_try_next_seat(self, why: PolityError) -> bool:
        """Whether this error refuses only one of several seats to a run that does not wait."""
        return self._round is not None and bool(self._round.untried) and isinstance(why, LostElection | Busy)

    def limited(self, timeout_s: float) -> float:
        """A time limit that ends soon after the job's wait."""
        return min(timeout_s, max(self._limit_s - monotonic(), _LAST_TRY_S))

    def admitted(self, session: Session, caller: Caller) -> AbstractContextManager[None]:
        """Wait until the other commands of this node let this run ask, or the job may wait no longer."""
        return admitted(
            session,
            self._settings().state_dir,
            Caller.HURRIED if session.has_agent and self._job.wait else caller,  # a take-over must not wait
            self.limited(self._job.timeout_s),
            wait_s=self._limit_s - monotonic(),
            # The first job that cron starts cannot see the others yet.
            expects_backlog=bool(self._job.slot),
            is_fixed=self._limit_s < inf,
            on_wait=self._frontend.show_progress,
        )

    def after_failure(
        self, why: PolityError, tenure: Tenure | None = None, *, has_role: bool = False
    ) -> None:
        """Report the error of an attempt, in which a quorum may have named a `tenure`, and plan the next one.

        Raises SlotTaken if another run waits for a later time of the cron line.
        """
        if self._round is not None and self.may_try_next_seat(why):
            self._round.move_on(why)
            return
        self._why, seat = why, self._seats[self.seat - 1]
        if self._job.wait or not isinstance(why, HolderInDoubt):
            self._report(why)
        self._lost_in = tenure
        if tenure is not None:
            seat.note(tenure)
        is_refusal = isinstance(why, LostElection | Busy)
        if has_role or not (is_refusal or (self._hints and isinstance(why, NoQuorum | OutcomeUnknown))):
            self._pause(may_give_way=not has_role)
        elif is_refusal:
            self._failures, self._asked_s = 0, monotonic()
            # Doubles while the seat seems open. Other voters end a lease a moment later than this node's.
            open_s = monotonic() - seat.open_since_s
            most_s = min(max(_DOUBT_S, self._job.bounds.check_s), _ASK_QUORUM_S)
            seat.not_before_s = monotonic() + min(max(_FIRST_RETRY_S, open_s), most_s)
        else:
            self._failures += 1
            self._backs_off = True

    def await_turn(self, session: Session, job: Job, priority: int, check_fit: Callable[[], None]) -> bool:
        """Wait until this run should stand for `seat`. Returns False if it needs a new session first.

        `check_fit` raises NotFit if this node may not take the role. Raises PolityError, also when the job
        has waited as long as it may.
        """
        self._job = job
        if self._round is not None:
            return self._choose_from(session, self._round)
        if not job.wait and self._why is None:
            return True
        if self._hints is None or self._hints.role != job.role:
            self.leave_queue(session)
            self._hints = self._follow(session)
        hints = self._hints
        if self._backs_off:
            self._back_off(session, hints)
        try:
            self._read_hints(session, hints)
        except (NotFounded, NoQuorum) as error:
            if isinstance(error, NoQuorum) and (self._why is not None or job.seats > 1):
                raise
            check_fit()
            self.seat = 1
            return True  # the election founds the polity, or reports what is missing
        if not job.wait:
            self._await_change(session, hints)
            return True
        if self._why is None and not priority and self._is_unopposed(session, hints):
            return True
        return self._wait_in_queue(session, hints, priority, check_fit)

    def leave_queue(self, session: Session) -> None:
        """Give up this run's place, because the run has won the role or may not take it."""
        if self._own is not None:
            self._own.leave(session)
            self._own.close()
        if self._hints is not None:
            self._hints.close()
        self._own = self._hints = None

    def give_up(self) -> None:
        """Give up this run's place at the end of the run, so that no other waiter loses a turn."""
        if self._own is not None and not self._failures:
            with suppress(PolityError), open_session(self._settings(), _DOUBT_S) as session:
                session.names.remember_name(self._job.role, self._job.role)
                self.leave_queue(session)

    def close(self) -> None:
        for part in (self._turn, self._own, self._hints):
            if part is not None:
                part.close()
        self._turn = self._own = self._hints = None

    def report_once(self, text: str, *, topic: object, hint: str = "") -> None:
        """Report a message, unless the last message had the same topic. A hint makes the message urgent."""
        if topic != self._last_topic:
            self._frontend.report(text, hint=hint, is_urgent=bool(hint))
        self._last_topic = topic

    def _follow(self, session: Session) -> Hints:
        job, settings = self._job, self._settings()
        if job.seats == 1:
            self._seats[0].role = job.role
            return Hints(settings, session.node, job.role)
        names = seat_names(session, job.role, job.seats, Deadline(job.query_timeout_s))
        for seat, name in zip(self._seats, names, strict=True):
            seat.role = name
        return SeatHints(settings, session.node, names, takes_over=job.takes_over)

    def _choose_from(self, session: Session, seats: SeatRound) -> bool:
        """Choose the next seat of a run that does not wait. Raises PolityError if no seat is left."""
        if not seats.untried:
            if seats.has_doubts:
                self._pause(may_give_way=False)
            seats.start(session, self._read_seats(session))
        self.seat = seats.untried[0]
        return True

    def _is_unopposed(self, session: Session, hints: Hints) -> bool:
        """Whether a run that has just arrived can stand without taking a place. Chooses its seat."""
        queue, job = hints.queue, self._job
        others = self._living(session, list(queue.places)) if queue else []
        if job.seats == 1:
            return queue is None or queue.tenure.has_had(job.slot) or (queue.tenure.is_vacant and not others)
        # The ledger may not know yet of a seat that this node holds.
        seating = self._read_seats(session)
        due_s, self.seat = next_opening(session, job, hints, self._seats, others, inf)
        if due_s <= monotonic():
            return True
        self._explain_wait(self._refusal_in(session, seating))
        return False

    def _wait_in_queue(
        self, session: Session, hints: Hints, priority: int, check_fit: Callable[[], None]
    ) -> bool:
        if self._own is None:
            self._own = OwnPlace(session, self._job.role, priority, hints.queue or RoleQueue())
            self._renew(session, self._own, hints.queue)
            hints.follow_as(self._own.place)
            if priority:  # nodes with a better priority may be starting at this moment too
                hints.update(session)
                for news in self._seats:
                    news.not_before_s = min(monotonic() + hints.turn_s, self._limit_s)
        ahead: list[Place] = []
        jitter = random.uniform(0.5, 1.0)  # keeps runs that were started together from asking together
        until_s = monotonic() + _SESSION_S
        while not self._frontend.should_stop() and monotonic() < until_s:
            self._read_hints(session, hints, len(ahead))
            queue = hints.queue
            ahead = self._living(session, self._own.ahead_in(queue)) if queue else []
            due_s, seat = self._opening(session, hints, ahead, jitter)
            if monotonic() >= due_s:
                check_fit()
                self.seat = seat
                return True
            every_s = max(self._job.bounds.check_s, _ASK_QUORUM_S) * (1 + len(ahead))
            is_due = monotonic() >= self._asked_s + jitter * min(every_s, _LONGEST_PAUSE_S)
            if is_due or not self.has_time or (ahead and self._seems_given_here(session)):
                self._ask_quorum(session)
                self._check_limit()
            elif self._own.is_due:
                check_fit()
                self._renew(session, self._own, queue)
            else:
                self._sleep(hints, due_s, len(ahead))
        return False

    def _seems_given_here(self, session: Session) -> bool:
        """Whether this node seems to hold a seat without a run, and no quorum has confirmed that yet."""
        return any(
            it.is_held_by(session.node) and self._asked_s <= it.open_since_s < inf for it in self._seats
        )

    def _renew(self, session: Session, own: OwnPlace, queue: RoleQueue | None) -> None:
        with self.admitted(session, Caller.OTHER):
            own.renew(session, len(queue.places) if queue else 0, Deadline(self.limited(QUERY_TIMEOUT_S)))

    def _opening(self, session: Session, hints: Hints, ahead: list[Place], jitter: float) -> Opening:
        job, first = self._job, self._seats[0]
        if job.seats == 1 and (hints.queue is None or first.tenure is None):
            due_s = self._asked_s + jitter * max(job.bounds.check_s, _DOUBT_S)
            return Opening(max(due_s, first.not_before_s), 1)
        return next_opening(session, job, hints, self._seats, ahead, self._asked_s)

    def _await_change(self, session: Session, hints: Hints) -> None:
        """Wait until another question may show whether the holder lives, for a run that does not queue."""
        tenure, started_s, lease_until_s = self._lost_in, monotonic(), hints.lease_until_s
        until_s = min(max(started_s + _DOUBT_S, lease_until_s), started_s + _ASK_QUORUM_S)
        # The holder needs several round trips to use its slot, and each question delays them.
        busy_s = min(_ANSWERS_PER_START * session.voters.network.answer_s, FIRST_LEASE_S)
        until_s = max(until_s, started_s + busy_s)
        while monotonic() < until_s and self._seats[0].tenure == tenure and not self._frontend.should_stop():
            self._sleep(hints, until_s)
            self._read_hints(session, hints)
            if hints.lease_until_s > lease_until_s + _DOUBT_S:  # the lease was renewed
                until_s = min(until_s, started_s + max(_DOUBT_S, busy_s))

    def _back_off(self, session: Session, hints: Hints) -> None:
        """Sleep twice as long after each failure, but stop if a node or this node's agent comes back."""
        self._backs_off = False
        bounds = self._job.bounds
        most_s = min(max(_ASK_QUORUM_S, bounds.lease_s), _AGENTS_PAUSE_S)
        pause_s = bounds.check_s * 2 ** min(self._failures - 1, 16)
        started_s, jitter, alive = monotonic(), random.uniform(0.5, 1.0), self._alive_nodes(session)
        while not self._frontend.should_stop() and self._alive_nodes(session) <= alive:
            alive = self._alive
            until_s = started_s + jitter * min(pause_s, most_s if hints.has_agent else _LONGEST_PAUSE_S)
            if monotonic() >= until_s:
                return
            self._check_limit()
            self._exit_if_superseded()
            hints.idle(min(until_s - monotonic(), _STOP_CHECK_S))
            if hints.has_agent and not session.has_agent and session.connect_agent():
                self._failures = 0  # the other agents may be starting too
                return

    def _pause(self, *, may_give_way: bool) -> None:
        """Sleep for about `check_s`, without a session."""
        pause_s = max(self._job.bounds.check_s, _DOUBT_S if isinstance(self._why, NotFit) else 0)
        until_s = monotonic() + pause_s * random.uniform(0.5, 1.0)
        if may_give_way:
            until_s = min(until_s, self._limit_s)
        while (left_s := until_s - monotonic()) > 0 and not self._frontend.should_stop():
            if may_give_way:
                self._exit_if_superseded()
            sleep(min(left_s, _STOP_CHECK_S))

    def _sleep(self, hints: Hints, until_s: float, ahead: int = 0) -> None:
        self._exit_if_superseded()
        hints.sleep(min(min(until_s, self._limit_s) - monotonic(), _STOP_CHECK_S), ahead=ahead)

    def _read_hints(self, session: Session, hints: Hints, ahead: int = 0) -> None:
        hints.update(session, ahead=ahead)
        for seat in self._seats:
            seat.note_hint(hints.of(seat.role))

    def _ask_quorum(self, session: Session) -> None:
        """Find out and report why this run still waits. Raises NoQuorum, SerfError."""
        if self._job.seats == 1:
            self._explain_wait(self._ask_who(session))
        else:
            self._explain_wait(self._refusal_in(session, self._read_seats(session)))

    def _explain_wait(self, why: PolityError | None) -> None:
        role = self._job.role
        self._why = why or Busy(f"other runs wait for {role}, and come first", hint="see `polity who`")
        if why is not None:
            self._report(why)

    def _refusal_in(self, session: Session, seating: Seating) -> PolityError | None:
        if len(seating.held) < len(seating.seats):
            return None
        return all_held(session, seating, takes_over=self._job.takes_over)

    def _ask_who(self, session: Session) -> PolityError | None:
        """Ask a quorum about a role with one seat. Returns the error that its holder causes, if any."""
        role = self._job.role
        with self.admitted(session, Caller.OTHER):
            outcome = session.who(role, deadline=Deadline(self.limited(self._job.query_timeout_s)))
        tenure = answered(role, outcome, session.electorate())
        self._asked_s, self._failures = monotonic(), 0
        self._seats[0].note(tenure)
        if tenure.holder == session.node:
            return run_under_way(role, session.node)
        return None if tenure.is_vacant else lost_to(session, self._job, outcome)

    def _read_seats(self, session: Session) -> Seating:
        """Ask a quorum about all seats, and report once what a user of several seats should know."""
        job = self._job
        with self.admitted(session, Caller.OTHER):
            seating = seats_to_stand_for(session, job.role, job.seats, Deadline(self.limited(job.timeout_s)))
        self._asked_s, self._failures = monotonic(), 0
        for news, seat in zip(self._seats, seating.seats, strict=True):
            news.note(seat.tenure)
        self._note_once("others", seating.note_on_others())
        if "quorum" not in self._notes:
            with suppress(NotFounded):
                self._note_once("quorum", note_on_quorum(session, job.role, job.seats))
        return seating

    def _note_once(self, topic: str, text: str) -> None:
        if text and topic not in self._notes:
            self._notes.add(topic)
            self._frontend.report(text)

    def _living(self, session: Session, places: list[Place]) -> list[Place]:
        return [place for place in places if place.node in self._alive_nodes(session)]

    def _alive_nodes(self, session: Session) -> frozenset[str]:
        if monotonic() >= self._alive_at_s + _DOUBT_S:
            self._alive = frozenset(node.name for node in session.members() if node.status == "alive")
            self._alive_at_s = monotonic()
        return self._alive

    def _check_limit(self) -> None:
        if not self.has_time and self._why is not None:
            raise self._why

    def _report(self, why: PolityError) -> None:
        is_gone = isinstance(why, LostElection) and why.is_gone
        self.report_once(
            f"standing by for {self._job.role}: {why}", topic=str(why), hint=why.hint if is_gone else ""
        )

    def _exit_if_superseded(self) -> None:
        """Raise SlotTaken if another run waits for the cron line in place of this run."""
        role, slot = self._job.role, self._job.slot
        if not self._job.is_cron_slot or not self._job.wait:
            return
        try:
            if self._turn is None:
                self._turn = slot_lock_of(self._settings(), role, slot)
            other = self._turn.other()
        except OSError:  # for example a full disk: then several runs may wait
            return
        if other == slot:
            raise SlotTaken(
                f"another `polity run` of {role} waits on this node for {slot} already",
                is_news=True,
                hint=SHARED_ROLE_HINT,
            )
        if other:
            raise SlotTaken(
                f"nothing was started for the slot {slot} of {role}: {self._why}",
                is_news=True,
                hint=f"a run for {other} waits on this node now",
            )

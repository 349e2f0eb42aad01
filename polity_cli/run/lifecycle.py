"""The steps of a run, in the order that keeps two commands of a role apart.

1. Lock the role on this node, so that the node runs one command per role at a time.
2. Win the role in a new term, which belongs to this run alone, or take it over (`candidacy.py`). Give
   it back if a quorum then shows that the node is drained.
3. Wait until the earlier command, on this or another node, has ended (`handover.py`).
4. Record a lease, and have a quorum confirm the role (`held_role.py`).
5. Start the work, and stop it if a quorum no longer confirms the role (`holder.py`).
6. Give the role back.

A run that loses the role before step 5 starts over. A job that may wait also retries after a lost election or
a missing quorum, when it is next in the role's queue (`waiter.py`). If the role has several seats,
each attempt takes these steps for one seat, which is an ordinary role (`client/seats.py`).

Whenever this process may hold the role, the run file (`voter/run_locks.py`) names the role. So an agent or
the next run can give the role back if this process is killed.

This module knows neither terminal nor signals: those belong to the `Frontend` and to the `Work`.
"""

from collections import Counter
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from errno import ENOSPC
from math import ceil

from polity_cli.client.client import Client
from polity_cli.client.drains import DrainWatch
from polity_cli.client.explain import paused, shell_word
from polity_cli.client.gate import Caller
from polity_cli.client.seats import seat_name
from polity_cli.client.session import Session
from polity_cli.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.config.settings import Settings
from polity_cli.consensus.uses import Kind
from polity_cli.errors import (
    BadInput,
    Busy,
    Drained,
    FoundingRefused,
    LostElection,
    NoQuorum,
    NotFit,
    NotFounded,
    Paused,
    PolityError,
    SlotTaken,
    Unfit,
)
from polity_cli.run import left_over, reasons
from polity_cli.run.candidacy import Candidacy, HolderInDoubt, leave_term, run_under_way
from polity_cli.run.frontend import Frontend
from polity_cli.run.handover import is_outlived, wait_for_runs
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import QUERY_TIMEOUT_S, Job
from polity_cli.run.nesting import is_inside_run
from polity_cli.run.only_if import CheckFailed, check_fit
from polity_cli.run.queue import own_address
from polity_cli.run.reasons import NOT_STARTED
from polity_cli.run.reload import LastGoodSettings
from polity_cli.run.reporter import Reporter
from polity_cli.run.slots.clocks import future_slot
from polity_cli.run.slots.runs import is_too_old, not_run, refusal, too_old
from polity_cli.run.spread import priority_of
from polity_cli.run.takeover import first_lease_s
from polity_cli.run.unfit import UnfitStandby
from polity_cli.run.use import is_service, record_if_locked_out, record_use, use_of
from polity_cli.run.waiter import Waiter
from polity_cli.run.work import Ended, Work
from polity_cli.system.clock import Deadline, backoff_s, boottime_s
from polity_cli.system.forks import no_fork
from polity_cli.transport.port import ANSWER_S
from polity_cli.voter.run_locks import RunLock, has_runner, lock_run, term_of_block
from polity_cli.wire.report import Phase

_POLL_S, _LONGEST_POLL_S = 0.02, 1.0
"""Nothing announces the end of an earlier run. Most end at once, and hooks bear one query a second."""
_SHORTAGES = (OSError, MemoryError)
"""Raised when open files or memory run out. Such an error must not hide the command's exit code."""


class Run:
    """One run of a job. `load_settings` renews the settings of `client` for each attempt (`reload.py`).

    `held` is the role once it is won. `has_started` says whether the run has reached step 5, and `given_back`
    whether it has given the role back. A `reporter` of the caller's outlasts the run.
    """

    def __init__(
        self,
        job: Job,
        work: Work,
        client: Client,
        frontend: Frontend,
        load_settings: Callable[[], Settings] | None = None,
        reporter: Reporter | None = None,
    ) -> None:
        self.job = job
        self.node = ""
        self.lock: RunLock | None = None
        self.held: HeldRole | None = None
        self.uses_hooks = False
        self.has_started = False
        self.given_back = False
        self.is_nested: Callable[[], bool] = lambda: False
        """Whether this run is a step of another block of this process, which may still work."""
        self._role = job.role
        """The name of the role and of its first seat. `job` names the seat of the latest attempt."""
        self._work = work
        self._client = client
        self._settings = load_settings and LastGoodSettings(client, load_settings, frontend)
        self._frontend = frontend
        self._stop = frontend.stop
        self._candidacy = Candidacy(frontend)
        self._waiter = Waiter(job, client, frontend)
        self._unfit = UnfitStandby(frontend)
        self._reporter = reporter or Reporter(client, job)
        self._owns_reporter = reporter is None
        self._drain = DrainWatch()
        self._is_cleared = False
        """Whether a quorum has said, since the role was won, that no drain and no pause is in the way."""
        self._ended_up_to: Counter[str] = Counter()
        """For each seat: no command of this node runs in this term or in an earlier term."""
        self._earlier_until_s = 0.0
        """When all commands of earlier terms must have ended, by `boottime_s`; 0 while that is unknown."""

    @property
    def is_free(self) -> bool:
        """Whether the role is won and all earlier commands are known to have ended."""
        return self.held is not None and self.held.tenure.term <= self._ended_up_to[self.held.job.role]

    @property
    def why_waiting(self) -> PolityError | None:
        """What has kept the run from winning so far, if it knows. Any thread may ask."""
        return self._waiter.why if self.held is None else None

    def execute(self) -> Ended:
        """Take all steps. Raises PolityError."""
        try:
            held = self.acquire()
        except BaseException:
            self._give_back_unused()
            raise
        return self.work_under(held)

    def work_under(self, held: HeldRole) -> Ended:
        """Take steps 5 and 6. An earlier program of this process may have taken the others."""
        self.held = held
        self.lock = held.lock
        self.has_started = True
        ended = self._work.run(held)
        self.release(self.held, ended)  # pinned work may have continued in a later tenure
        self._work.close()
        self._stop_reporting()
        return ended

    def acquire(self) -> HeldRole:
        """Take steps 1 to 4, and retry where the job allows it. Raises PolityError."""
        try:
            while not self._stop.is_set():
                try:
                    if held := self._attempt():
                        return held
                    self._unlock()
                except PolityError as error:
                    if not self._may_retry(error):
                        raise
                    self._stand_back(error)
                self._waiter.sleep(has_role=self.held is not None)
            raise not_started()
        except BaseException as error:
            self._work.dismiss()
            if isinstance(error, PolityError | KeyboardInterrupt):
                self._waiter.give_up()
                if self._unfit.is_noted:
                    with suppress(PolityError), self._client.session(limit_s=ANSWER_S) as session:
                        self._unfit.withdraw(session)
            raise
        finally:
            self._waiter.close()

    def abandon(self) -> None:
        """Undo `acquire`, however far it has come, in a process that lives on without the work."""
        self._give_back_unused()
        if self.held is None and self.lock is not None and self.lock.read() is not None:
            # Unless the run was stopped, the voters are silent. This node's voter retries.
            limit_s = QUERY_TIMEOUT_S if self._stop.is_set() else ANSWER_S
            with suppress(PolityError), self._client.session(limit_s=limit_s) as session:
                left_over.clear(session, self.lock, Deadline(limit_s))  # an election is in doubt

    def close(self) -> None:
        """Unlock the role, in a process that lives on after the work."""
        self._close_lock()
        self._stop_reporting()

    def _stop_reporting(self) -> None:
        if self._owns_reporter:
            self._reporter.close()

    def _close_lock(self) -> None:
        if self.lock is not None:
            with no_fork():
                self.lock.close()

    def close_inherited(self) -> None:
        """Close a child's copies of the run's descriptors after a fork."""
        if self.lock is not None:
            self.lock.close_inherited()
        self._reporter.close_inherited()
        self._waiter.close()

    def _give_back_unused(self) -> None:
        if self.held is not None:
            self._give_back(self.held, NOT_STARTED, released=self.is_free, spares_slot=True)

    def release(self, held: HeldRole, ended: Ended) -> None:
        """Take step 6, or keep the role if the job asks for that."""
        if ended.has_cut_children:
            self._reporter.describe(children_ended_in=self.job.slot)
        self._reporter.on_end(ended.own_failure, has_succeeded=ended.own_code == 0)
        if ended.may_run_on:
            held.note_survivors()
        if self.job.keep and not (ended.unstarted or ended.lost or ended.unhealthy):
            if not ended.may_run_on:
                held.note_end()
            held.lock.clear()
            return
        # A run by hand neither finishes a service nor makes up for a job.
        use = use_of(self.job)
        code = ended.own_code if use is not None and use.kind is not Kind.LOCK else None
        self._give_back(
            held,
            ended.reason,
            released=not ended.may_run_on,
            spares_slot=bool(ended.unstarted),
            exit_code=code,
        )

    def _attempt(self) -> HeldRole | None:
        """Take steps 1 to 4 once. Returns None if no seat is due, or the role was lost on the way."""
        if self._settings is not None:
            self._settings.reload(has_worked=bool(self.node))
        settings = self._client.settings
        with self._frontend.session(self._client, self.job.timeout_s) as session:
            self.node, self.uses_hooks = session.node, not session.has_agent
            if self.held is None and self._choose_seat(session, settings):
                self._work.check_may_stand(session, self.job)
                lock = self._lock(session, settings)
                with self._waiter.admitted(session, Caller.CANDIDATE):
                    won = self._win(session, lock)
                    if won is not None:
                        self._give_back_if_barred(session, won)
                        # Confirm before leaving the gate: the losers wait until the slot is used.
                        if not self._is_earlier_running(session, won):
                            return self._confirm(session, won)
            if (held := self.held) is None:
                return None
            if not self._is_cleared:
                with self._as_holder(session, held):
                    self._give_back_if_barred(session, held)
            if self._wait_for_earlier_commands(session, held):
                self._give_back_if_unfit(session, settings, held)
            with self._as_holder(session, held):
                return self._confirm(session, held)

    def _as_holder(self, session: Session, held: HeldRole) -> AbstractContextManager[None]:
        # Other runs take the role over if its first lease is long in coming.
        bounds = self.job.bounds
        return held.admitted(
            session, self.job.query_timeout_s, min(bounds.spare_s, first_lease_s(bounds) / 3)
        )

    def _choose_seat(self, session: Session, settings: Settings) -> bool:
        """Continue with the seat to stand for now. Returns False if there is none."""
        self.job = self.job._replace(role=self._role, seat=1)
        if not self._waiter.is_following:
            self._role = self._resolve_name(session)
        self._reporter.connect(session, self._role)
        if is_too_old(self.job):
            raise self._refusal(session) or too_old(self.job)
        policy = settings.failover_of(self._role)

        def is_fit() -> None:
            check_fit(policy, session.node, self._stop)  # first, so that a drained node shows if it is well
            deadline = Deadline(self._waiter.limited(self.job.query_timeout_s))
            self._check_undrained(session, deadline, must_ask=self._waiter.is_asked)
            self._work.check_fit(session, self.job)

        configured = policy.priority if policy else 0
        priority = priority_of(session.node, configured, self.job.prefer, is_unfit=self._reporter.is_unfit)
        try:
            seat = self._waiter.choose_seat(session, self.job, priority, is_fit)
        except NotFit as error:
            if isinstance(error, CheckFailed):
                self._reporter.tell(Phase.UNFIT, error.why)
            else:
                self._reporter.tell(Phase.STANDBY)
            self._waiter.leave_queue(session)
            if not self._stop.is_set():
                why = error.why if isinstance(error, CheckFailed) else reasons.DRAINED
                self._unfit.on_unfit(session, self.job, why)
            # An unfit run never stands, so no election tells it that it waits for a used slot.
            if self.job.slot and self.job.wait and (used := self._refusal(session)):
                raise used from None
            raise
        self._reporter.tell(Phase.STANDBY)
        self._unfit.withdraw(session)
        if seat:
            self.job = self.job._replace(role=seat_name(self._role, seat), seat=seat)
            if self._resolve_name(session) != self._role and seat == 1:
                self._role = self.job.role
                self._waiter.leave_queue(session)  # the queue belongs to the other spelling
        return bool(seat)

    def _refusal(self, session: Session) -> SlotTaken | None:
        """The error for a slot that a quorum knows to be used or paused."""
        with suppress(NoQuorum, NotFounded), self._waiter.admitted(session, Caller.OTHER):
            return refusal(session, self.job._replace(role=self._role))
        return None

    def _stand_back(self, error: PolityError) -> None:
        """Prepare for the next attempt after this error."""
        self._unlock()
        tenure, self._candidacy.lost_in = self._candidacy.lost_in, None
        self._waiter.after_failure(error, tenure, has_role=self.held is not None)

    def _unlock(self) -> None:
        """Leave the lock to other runs on this node, unless this run has the role."""
        self._work.dismiss()  # it shares the lock, and would take memory for as long as this run stands by
        if self.held is None and self.lock is not None:
            self._close_lock()
            self.lock = None

    def _may_retry(self, error: PolityError) -> bool:
        # A refused founding is worth a retry, because the missing voters may still come.
        is_final = isinstance(error, BadInput | Unfit | SlotTaken) and not isinstance(error, FoundingRefused)
        # A standby outlasts a full disk, or freeing the disk would not bring it back.
        if getattr(error.__cause__, "errno", 0) == ENOSPC and is_service(self.job) and self.why_waiting:
            is_final = False
        # While an earlier command is awaited, even a job that does not wait retries. Otherwise one error
        # would cost the role and its slot.
        is_handing_over = self.held is not None and boottime_s() < self._earlier_until_s
        if self.held is not None and self._is_out_of_time:
            may_wait = False
        elif self.job.wait:
            may_wait = self._waiter.has_time or self.held is not None
        else:
            may_wait = (
                is_handing_over or isinstance(error, HolderInDoubt) or self._waiter.may_try_next_seat(error)
            )
        return may_wait and not is_final and not self._stop.is_set()

    @property
    def _is_out_of_time(self) -> bool:
        """Whether a block may wait no longer. A command that has won waits for earlier ones in any case."""
        return self.job.is_block and not (self.job.wait and self._waiter.has_time)

    def _lock(self, session: Session, settings: Settings) -> RunLock:
        """Lock the role on this node. Raises Busy if another run has the lock."""
        role, is_block, address = self.job.role, self.job.is_block, own_address(session)
        place = settings.namespace, session.node, role
        # An agent also holds the lock while it gives back the role of a killed run, for this long at most.
        deadline = Deadline(QUERY_TIMEOUT_S)
        passes = is_block and self.job.takes_over and self._is_locked_by_frozen_block(session, settings)
        if self._is_out_of_time and not (passes or self.job.slot) and has_runner(*place, agent=address):
            raise run_under_way(role, session.node)
        while True:
            with no_fork():
                self.lock = lock = lock_run(
                    settings.state_dir,
                    *place,
                    agent=address,
                    is_block=is_block,
                    lender=session.lender(),
                    passes_frozen=passes,
                )
            if lock is not None:
                break
            if self._stop.is_set():
                raise not_started()
            # The other run may be another job that is about to use this job's slot, which must be reported.
            is_patient = self.job.slot and not self._is_out_of_time
            if not deadline.left_s() or (not is_patient and has_runner(*place, agent=address)):
                if self.job.slot and (error := not_run(session, self.job)):
                    raise error
                raise run_under_way(role, session.node)
            self._frontend.show_progress(f"another `polity run` of {role} on {session.node}")
            self._stop.wait(_POLL_S)
        self._work.prepare(self.job, session.node, lock)
        return lock

    def _is_locked_by_frozen_block(self, session: Session, settings: Settings) -> bool:
        """Whether a block on this node has the lock, although other nodes would no longer wait for it."""
        place = settings.state_dir, settings.namespace, session.node, self.job.role
        term = term_of_block(*place, agent=own_address(session), lender=session.lender())
        deadline = Deadline(self._waiter.limited(QUERY_TIMEOUT_S))
        return term > 0 and is_outlived(session, self.job.role, term, deadline)

    def _win(self, session: Session, lock: RunLock) -> HeldRole | None:
        if self._stop.is_set():
            raise not_started()
        job = self.job._replace(timeout_s=self._waiter.limited(self.job.timeout_s))
        ended_up_to = left_over.clear(session, lock, Deadline(job.timeout_s))
        self._ended_up_to[job.role] = max(self._ended_up_to[job.role], ended_up_to)
        try:
            tenure = self._candidacy.win(session, job, lock)
        except LostElection:
            if self._candidacy.lost_in is not None and not job.wait:  # a waiter does this itself
                record_if_locked_out(session, job, self._candidacy.lost_in)
            raise
        if tenure is None:
            return None
        self._resolve_name(session, holder=session.node)  # of two stored forms, the election chooses one
        self.held = HeldRole(
            self.job,
            self._client,
            session.node,
            tenure,
            session.electorate(),
            lock,
            on_phase=self._reporter.tell,
        )
        self._reporter.tell(Phase.STARTING, seat=self.job.role, term=tenure.term)
        self._earlier_until_s, self.given_back, self._is_cleared = 0.0, False, False
        # Write after setting `held`: if the disk is full, `execute` then gives the role back.
        lock.write(self.job.role, tenure.term)
        if note := session.note_on_case(self.job.role, tenure):
            self._frontend.log().warning("%s", note)
        self._waiter.leave_queue(session)
        # Only the winner records, and in less time than other runs wait for its first lease.
        record_use(session, self._role, self.job, tenure, first_lease_s(self.job.bounds) / 2)
        return self.held

    def _resolve_name(self, session: Session, holder: str | None = None) -> str:
        """Continue with the name under which the voters know the role, and return that name."""
        role = session.name_of(self.job.role, holder=holder, deadline=Deadline(DEFAULT_TIMEOUT_S))
        self.job = self.job._replace(role=role)
        return role

    def _give_back_if_unfit(self, session: Session, settings: Settings, held: HeldRole) -> None:
        """Run `only_if` once more, because a hand-over may take a minute. Raises NotFit."""
        try:
            check_fit(settings.failover_of(self._role), self.node, self._stop)
            self._work.check_fit(session, self.job)
        except NotFit:
            self._give_back(held, NOT_STARTED, released=True, spares_slot=True)
            self.held = None
            raise

    def _check_undrained(self, session: Session, deadline: Deadline, *, must_ask: bool) -> None:
        """Steps of the work that a drain waits for are exempt (`nesting.py`)."""
        if is_service(self.job) or not (self.is_nested() or is_inside_run(session, deadline)):
            self._drain.check(session, self._role, deadline, must_ask=must_ask)

    def _give_back_if_barred(self, session: Session, held: HeldRole) -> None:
        """Ask after the win, so that a drain or a pause either sees this run, or is seen by it.

        Ask before the hand-over: a drain that begins during a long one must not cost the role its successor.
        """
        deadline = Deadline(self.job.query_timeout_s)
        try:
            self._check_undrained(session, deadline, must_ask=True)
            if self.job.seat > 1 and (first := session.tenure_of(self._role, deadline=deadline)).is_paused:
                raise paused(self._role, first)
        except (Drained, Paused) as error:
            # Only the log of slots needs NOT_STARTED. For a service, it would count as a failure.
            reason = NOT_STARTED if self.job.slot else f"{NOT_STARTED}: {error}"
            self._give_back(held, reason, released=self.is_free or held.tenure.released, spares_slot=True)
            self.held = None
            raise
        limit = Deadline(min(ANSWER_S, first_lease_s(self.job.bounds) / 4))
        if self.job.is_cron_slot and (early := future_slot(session, self.job, held.tenure.slot, limit)):
            self._reporter.on_failed_start(
                f"its clock was far ahead when it chose the slot {self.job.plain_slot}"
            )
            raise early
        self._is_cleared = True

    def _wait_for_earlier_commands(self, session: Session, held: HeldRole) -> bool:
        """Returns False if there was nothing to wait for."""
        first_s = _POLL_S if session.has_agent else _LONGEST_POLL_S
        polls = 1 if self._earlier_until_s else 0  # the winner may have asked once already
        while not self._stop.is_set():
            if polls:
                pause_s = backoff_s(polls, first_s, _LONGEST_POLL_S)
                self._stop.wait(min(self._earlier_until_s - boottime_s(), pause_s))
            with self._as_holder(session, held):
                if not self._is_earlier_running(session, held):
                    return polls > 0
            if self._is_out_of_time:
                raise Busy(
                    f"the earlier holder of {held.job.role} may still be at work",
                    hint=f"try again in {ceil(self._earlier_until_s - boottime_s())} s, or wait longer",
                )
            polls += 1
        raise not_started()

    def _is_earlier_running(self, session: Session, held: HeldRole) -> bool:
        """Ask whether an earlier command may still run, and report it if so."""
        if self._stop.is_set():
            raise not_started()
        role, term, deadline = held.job.role, held.tenure.term, Deadline(self.job.query_timeout_s)
        ended_up_to = self._ended_up_to[role]
        wait = wait_for_runs(session, role, held.tenure, ended_up_to=ended_up_to, deadline=deadline)
        # Never extend the wait: an earlier holder that renews its lease from now on learns that it has lost
        # the role, and stops.
        until_s = boottime_s() + wait.left_s
        self._earlier_until_s = min(self._earlier_until_s or until_s, until_s)
        left_s = self._earlier_until_s - boottime_s()
        if left_s <= 0:
            self._ended_up_to[role] = term  # this term's command has not started yet
            return False
        where = f" on {wait.node}" if wait.node else ""
        self._waiter.report_once(
            f"{self.node} holds {role} (term {term}); the command starts once the earlier one{where} has "
            f"ended, in {ceil(left_s)} s at most",
            topic=term,
        )
        return True

    def _confirm(self, session: Session, held: HeldRole) -> HeldRole | None:
        """Have a quorum confirm the role, and use the slot. Returns None if the role was lost."""
        if is_too_old(self.job):
            raise too_old(self.job)
        held.lock.note_free(self.job.role, held.tenure.term, held.electorate.polity)
        asked_s = boottime_s()
        confirm = held.use_slot if self.job.slot else held.confirm
        current = confirm(session, Deadline(self.job.query_timeout_s))
        if held.is_held_in(current):
            self.held = held._replace(tenure=current, confirmed_s=asked_s)
            return self.held
        held.note_end()  # other nodes need not wait for the lease
        self.held = None
        leave_term(held.lock, self.job.role, self.node, current)
        return None

    def _give_back(
        self, held: HeldRole, reason: str, *, released: bool, spares_slot: bool, exit_code: int | None = None
    ) -> None:
        """Give the role back. A failure is only reported, because this node's voter retries."""
        try:
            with self._frontend.giving_back(held) as stop:
                self.given_back = held.give_back(
                    released=released,
                    spares_slot=spares_slot,
                    exit_code=exit_code,
                    reason=reason,
                    stop=stop,
                )
        except (PolityError, *_SHORTAGES) as error:
            if released:
                with suppress(*_SHORTAGES):
                    held.note_end()
            self._frontend.report(
                f"{held.job.role} (term {held.tenure.term}) is not given back yet: {error}",
                hint="the voter on this node keeps trying; to do it yourself: "
                f"`polity resign {shell_word(held.job.role)}`",
                is_urgent=True,
            )


def not_started() -> PolityError:
    """The error of a run that was interrupted before its command started."""
    return PolityError("interrupted; nothing was started")

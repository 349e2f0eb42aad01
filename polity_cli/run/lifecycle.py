"""Implements the lifecycle of a run. The order of its steps guarantees that two holders never overlap.

1. Lock the role locally, so that this node runs only one command per role at a time.
2. Win the role in a new term that belongs to this run alone, or take it over (`candidacy.py`). Release it
   again if a quorum then reports that the node is drained.
3. Wait until the previous command, on this or another node, has stopped (`handover.py`).
4. Record a lease, and have a quorum confirm the role (`held_role.py`).
5. Start the work, and stop it if a quorum no longer confirms the role (`holder.py`).
6. Release the role.

A run that loses the role before step 5 starts over. With `--wait`, it also retries after a lost election or a
loss of quorum, once it is next in the queue (`waiter.py`). If the role has several seats, each attempt goes
through these steps for one seat, which is an ordinary role (`operations/seats.py`).

Whenever this process might hold the role, the role is recorded in the run file (`run_locks.py`). This lets
`polity agent` or the next run release it if the process is killed.

Terminals and signals are handled by `Frontend` and `RunWork`, not here.
"""

import signal
from collections import Counter
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from errno import ENOSPC
from functools import partial
from math import ceil

from polity_cli.client.client import Client
from polity_cli.client.explain import paused, shell_word
from polity_cli.client.session import Session
from polity_cli.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.config.failover import FailoverPolicy
from polity_cli.config.only_if import CheckFailed, check_eligible
from polity_cli.config.settings import Settings
from polity_cli.consensus.tenure import Tenure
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
    OutcomeUnknown,
    Paused,
    PolityError,
    SerfAuthError,
    SerfProtocolError,
    SlotTaken,
    Unfit,
)
from polity_cli.hints import Hint
from polity_cli.operations.drains import DrainWatch
from polity_cli.operations.gate import Caller
from polity_cli.operations.own_voter import note_on_case
from polity_cli.operations.rescue_wait import (
    RescueUnderWay,
    RescueWatch,
    check_has_joined,
    recognising_rescues,
)
from polity_cli.operations.seats import seat_name
from polity_cli.run import abandoned_roles, reasons
from polity_cli.run.candidacy import Candidacy, HolderInDoubt, leave_term
from polity_cli.run.frontend import Frontend, not_started
from polity_cli.run.handover import Wait, wait_for_runs
from polity_cli.run.held_role import HeldRole
from polity_cli.run.local_lock import LocalLock
from polity_cli.run.nesting import is_inside_run
from polity_cli.run.reasons import NOT_STARTED
from polity_cli.run.reload import LastGoodSettings
from polity_cli.run.reporter import Reporter
from polity_cli.run.run_locks import RunLock
from polity_cli.run.shutdown import check_no_shutdown
from polity_cli.run.slots.catch_up import CatchUpCheck
from polity_cli.run.slots.clocks import future_slot
from polity_cli.run.slots.runs import is_too_old, refusal, too_old
from polity_cli.run.spec import QUERY_TIMEOUT_S, BlockSpec, RunSpec, slot_name
from polity_cli.run.spread import priority_of
from polity_cli.run.takeover import first_lease_s
from polity_cli.run.unfit import UnfitStandby
from polity_cli.run.use import is_service, record_use, record_use_if_held_permanently, use_of
from polity_cli.run.waiter import Waiter
from polity_cli.run.work import Ended, RunWork
from polity_cli.system.clock import Deadline, backoff_s, boottime_s
from polity_cli.system.log import logger
from polity_cli.transport.port import ANSWER_S
from polity_cli.wire.report import Phase

_POLL_S = 0.02
"""The polling interval for an earlier run, which sends no notification and usually exits quickly."""
_LONGEST_POLL_S = 1.0
"""The maximum polling interval. A voter that runs as a hook can handle about one query per second."""
_RESOURCE_ERRORS = (OSError, MemoryError)
"""Raised when open files or memory run out. Such an error must not hide the command's exit code."""


class Run:
    """One run of a job, from the election to the release.

    `load_settings` refreshes the client's settings before each attempt (`reload.py`). `held` is set once the
    role is won, `has_started` once the work has started, and `was_released` once the role is released. A
    `reporter` passed by the caller is not closed with the run. The runs of one slot share `rescues`.
    """

    def __init__(
        self,
        spec: RunSpec,
        work: RunWork,
        client: Client,
        frontend: Frontend,
        load_settings: Callable[[], Settings] | None = None,
        reporter: Reporter | None = None,
        rescues: RescueWatch | None = None,
    ) -> None:
        self.spec = spec
        self.node = ""
        self.held: HeldRole | None = None
        self.uses_hooks = False
        self.has_started = False
        self.was_released = False
        self.is_nested: Callable[[], bool] = lambda: False
        """Returns whether this run is nested in another block of this process that is still valid."""
        self._role = spec.role
        """The name of the role and of its first seat. `spec` names the seat of the latest attempt."""
        self._work = work
        self._client = client
        self._settings = LastGoodSettings(client, load_settings, frontend) if load_settings else None
        self._frontend = frontend
        self._stop = frontend.stop
        self._candidacy = Candidacy(frontend)
        self._waiter = Waiter(spec, client, frontend)
        self.local_lock = LocalLock(frontend, self._waiter)
        self._unfit_standby = UnfitStandby(frontend)
        self._reporter = reporter or Reporter(client, spec)
        self._owns_reporter = reporter is None
        self._drain = DrainWatch()
        self._catch_up = CatchUpCheck(spec)
        self._rescues = rescues or RescueWatch()
        self._has_passed_drain_check = False
        """Whether a quorum has confirmed, since the win, that neither a drain nor a pause applies."""
        self._ended_up_to: Counter[str] = Counter()
        """For each seat, the term up to which no command is running on this node."""
        self._earlier_until_s = 0.0
        """When all commands of earlier terms must have ended, by `boottime_s`; 0 while that is unknown."""

    @property
    def lock(self) -> RunLock | None:
        """The node-local lock on the role, once this run has acquired it."""
        return self.local_lock.current

    @property
    def is_free(self) -> bool:
        """Whether the role is won and all earlier commands are known to have ended."""
        return self.held is not None and self.held.tenure.term <= self._ended_up_to[self.held.spec.role]

    @property
    def why_waiting(self) -> PolityError | None:
        """The reason why the run has not acquired the role yet, if known. Any thread may read this."""
        return self._waiter.why if self.held is None else None

    def execute(self) -> Ended:
        """Acquire the role, run the work, and release the role. Raises PolityError."""
        try:
            held = self.acquire()
        except BaseException:
            self._release_unused()
            raise
        return self.run_and_release(held)

    def run_and_release(self, held: HeldRole) -> Ended:
        """Run the work, and release the role. The role may have been won before this process called exec."""
        self.held = held
        self.local_lock.current = held.lock
        self.has_started = True
        ended = self._work.run(held)
        self.release(self.held, ended)  # pinned work may have continued in a later tenure
        self._work.close()
        self._stop_reporting()
        return ended

    def acquire(self) -> HeldRole:
        """Win and confirm the role, and retry where the job allows it. Raises PolityError."""
        try:
            while not self._stop.is_set():
                try:
                    if held := self._attempt():
                        return held
                    self._unlock()
                except PolityError as error:
                    if not self._may_retry(error):
                        logger.debug("%s: giving up: %s", self.spec.role, error)
                        raise
                    logger.debug("%s: will retry: %s", self.spec.role, error)
                    self._prepare_next_attempt(error)
                self._waiter.sleep(has_role=self.held is not None)
            raise not_started()
        except BaseException as error:
            self._work.dismiss()
            if isinstance(error, PolityError | KeyboardInterrupt):
                self._withdraw_from_queue()
            raise
        finally:
            self._waiter.close()

    def release(self, held: HeldRole, ended: Ended) -> None:
        """Release the role, unless the job has --keep."""
        if ended.has_cut_children:
            self._reporter.describe(children_ended_in=slot_name(self.spec.slot))
        self._reporter.on_end(ended.own_failure, has_succeeded=ended.own_code == 0)
        if ended.has_lost_quorum:
            self._reporter.on_lost_quorum(held.tenure.term)
            if ended.code == 128 + signal.SIGKILL:
                self._reporter.on_kill()
        if ended.may_run_on:
            held.note_survivors()
        if self._keeps_role(ended):
            logger.debug("%s: keeping the role after exit, as requested: %s", held.spec.role, ended.reason)
            if not ended.may_run_on:
                held.note_end()
            held.lock.clear()
            return
        self._release(
            held,
            ended.reason,
            released=not ended.may_run_on,
            leaves_slot_free=bool(ended.unstarted),
            exit_code=self._code_to_record(ended),
        )

    def abandon(self) -> None:
        """Undo a partial or complete `acquire`, in a process that continues without running the work."""
        self._release_unused()
        if self.held is not None or self.lock is None or self.lock.read() is None:
            return
        # An election has an unknown outcome. Unless the run was stopped, the voters are unreachable, so try
        # only briefly. The agent or the hook retries later.
        limit_s = QUERY_TIMEOUT_S if self._stop.is_set() else ANSWER_S
        with suppress(PolityError), self._client.session(limit_s=limit_s) as session:
            abandoned_roles.clear(session, self.lock, Deadline(limit_s))

    def close(self) -> None:
        """Release the local lock, in a process that keeps running after the work."""
        self.local_lock.close()
        self._stop_reporting()

    def close_inherited(self) -> None:
        """Close a child's copies of the run's descriptors after a fork."""
        if self.lock is not None:
            self.lock.close_inherited()
        self._reporter.close_inherited()
        self._waiter.close()

    # One attempt

    def _attempt(self) -> HeldRole | None:
        """Try once to win and confirm the role. Returns None if no seat is due, or the role was lost."""
        if self._settings is not None:
            self._settings.reload(has_worked=bool(self.node))
        settings = self._client.settings
        with (
            self._frontend.session(self._client, self.spec.timeout_s) as session,
            recognising_rescues(session, was_waiting=self._waiter.why is not None),
            self._rescues.observing(session),
        ):
            self.node = session.node
            self.uses_hooks = not session.has_agent
            if self.held is not None:  # an earlier attempt has won the role, and then failed
                return self._resume(session, settings, self.held)
            session.waits_for_agent = not is_service(self.spec)
            if not self._choose_seat(session, settings):
                return None
            self._work.check_may_request(session, self.spec)
            lock = self.local_lock.acquire(session, self.spec, settings)
            self._work.prepare(self.spec, session.node, lock)
            with self._waiter.limit.admitted(session, Caller.CANDIDATE):
                held = self._win(session, lock)
                if held is None:
                    return None
                self._release_if_drained_or_paused(session, held)
                if not self._is_earlier_running(session, held):
                    # Confirm before leaving the local gate (`operations/gate.py`), because the runs that lost
                    # are waiting for the slot to be marked as used.
                    return self._confirm(session, held)
            return self._complete_handover(session, settings, held)

    def _resume(self, session: Session, settings: Settings, held: HeldRole) -> HeldRole | None:
        """Continue with a role that an earlier attempt has won. Returns None if its cluster was replaced."""
        deadline = Deadline(self.spec.query_timeout_s)
        if session.voter_list(deadline=deadline).polity != held.voter_list.polity:
            self.held = None  # the run file keeps the term, so the role is released like an abandoned one
            return None
        if (record := held.lock.record()) and record.is_idle:
            # Read first, or each attempt during an outage would count as running work until it times out.
            with self._admitted_as_holder(session, held):
                session.tenure_of(held.spec.role, deadline=Deadline(self.spec.query_timeout_s))
            held.lock.write(held.spec.role, held.tenure.term)
            self._reporter.report_phase(Phase.STARTING)
        return self._complete_handover(session, settings, held)

    def _complete_handover(self, session: Session, settings: Settings, held: HeldRole) -> HeldRole | None:
        """Perform the steps that follow the election, without blocking other commands on this node."""
        if not self._has_passed_drain_check:
            with self._admitted_as_holder(session, held):
                self._release_if_drained_or_paused(session, held)
        has_waited = self._wait_for_earlier_commands(session, held)
        if has_waited:
            self._release_if_unfit(session, settings, held)
        with self._admitted_as_holder(session, held):
            return self._confirm(session, held)

    def _admitted_as_holder(self, session: Session, held: HeldRole) -> AbstractContextManager[None]:
        """Queue at the local gate, but only briefly: other runs take over if the first lease is late."""
        bounds = self.spec.bounds
        wait_s = min(bounds.slack_s, first_lease_s(bounds) / 3)
        return held.admitted(session, self.spec.query_timeout_s, wait_s)

    # Between two attempts

    def _may_retry(self, error: PolityError) -> bool:
        if self._stop.is_set() or self._is_permanent_error(error):
            return False
        has_role = self.held is not None
        if has_role and self._waiter.limit.is_out_of_time:
            return False
        if self.spec.wait:
            return has_role or self._waiter.limit.has_time
        # While an earlier command is awaited, even a job that does not wait retries. Otherwise one error
        # would cost the role and its slot.
        if has_role and boottime_s() < self._earlier_until_s:
            return True
        return isinstance(error, HolderInDoubt) or self._waiter.may_try_next_seat(error)

    def _is_permanent_error(self, error: PolityError) -> bool:
        """Return whether this error is permanent, so that waiting cannot help."""
        if isinstance(error, FoundingRefused | RescueUnderWay):  # the missing nodes may still come
            return False
        # A cron job must exit, because cron sends its mail only then. Standbys, and runs that have reached
        # Serf before, survive a token change, because each attempt reloads the settings.
        if isinstance(error, SerfAuthError | SerfProtocolError):
            return bool(self.spec.slot) and not isinstance(self.spec.work, BlockSpec) and not self.node
        # A standby must survive a full disk, so that it is available again once space is freed.
        is_disk_full = getattr(error.__cause__, "errno", 0) == ENOSPC
        if is_disk_full and is_service(self.spec) and self.why_waiting:
            return False
        return isinstance(error, BadInput | Unfit | SlotTaken)

    def _prepare_next_attempt(self, error: PolityError) -> None:
        """Prepare for the next attempt after this error."""
        if isinstance(error, NoQuorum | OutcomeUnknown | RescueUnderWay):
            # A rescue waits for running work, and this process may be waiting for the rescue.
            self._reporter.on_idle()
            if self.held is not None:
                self.held.lock.note_idle()
        self._unlock()
        tenure = self._candidacy.winning_tenure
        self._candidacy.winning_tenure = None
        self._waiter.after_failure(error, tenure, has_role=self.held is not None)

    def _unlock(self) -> None:
        """Release the local lock for other runs on this node, unless this run holds the role."""
        self._work.dismiss()  # the watchdog shares the lock, and would use memory for the whole wait
        if self.held is None and self.lock is not None:
            self.local_lock.close()
            self.local_lock.current = None

    def _withdraw_from_queue(self) -> None:
        """Tell the voters that this run has stopped waiting: remove its queue entry or `unfit` note."""
        self._waiter.give_up()
        if self._unfit_standby.is_noted:
            with suppress(PolityError), self._client.session(limit_s=ANSWER_S) as session:
                self._unfit_standby.withdraw(session)

    # Before step 1: choosing the seat

    def _choose_seat(self, session: Session, settings: Settings) -> bool:
        """Select the seat to request now. Returns False if there is none."""
        self.spec = self.spec._replace(role=self._role, seat=1)
        if not self._waiter.is_following:
            self._role = self._resolve_name(session)
        self._reporter.connect(session, self._role)
        self._catch_up.before_waiting(session, self._role)
        if self.spec.slot and is_too_old(self.spec.slot):
            raise self._slot_error(session) or too_old(self.spec.role, self.spec.slot)
        policy = settings.failover_of(self._role)
        configured = policy.priority if policy else 0
        priority = priority_of(session.node, configured, self.spec.prefer, is_unfit=self._reporter.is_unfit)
        check_node = partial(self._check_node, session, policy)
        try:
            seat = self._waiter.choose_seat(session, self.spec, priority, check_node)
            if seat:
                if not self._is_step_of_running_work(session, Deadline(self.spec.query_timeout_s)):
                    self._drain.check_not_leaving(session)
                self._check_no_shutdown(ask_systemd=self.why_waiting is not None)
        except NotFit as error:
            self._leave_as_unfit(session, error)
            # An ineligible run holds no election, so it would never find out that its slot has been used.
            if self.spec.slot and self.spec.wait and (used := self._slot_error(session)):
                raise used from None
            raise
        self._reporter.report_phase(Phase.STANDBY)
        self._unfit_standby.withdraw(session)
        if not seat:
            return False
        self.spec = self.spec._replace(role=seat_name(self._role, seat), seat=seat)
        name = self._resolve_name(session)
        if seat == 1 and name != self._role:
            self._role = name
            self._waiter.leave_queue(session)  # the queue belongs to the other spelling
        return True

    def _check_node(self, session: Session, policy: FailoverPolicy | None) -> None:
        """Raise NotFit if `only_if` fails, the node is drained, or the work cannot be done here."""
        # This check comes first, so that a drained node still reports whether it is healthy.
        check_eligible(policy, session.node, self._stop)
        deadline = Deadline(self._waiter.limit.limited(self.spec.query_timeout_s))
        self._check_undrained(session, deadline, must_ask=self._waiter.is_asked)
        self._work.check_eligible(session, self.spec)
        self._check_no_shutdown(ask_systemd=False)

    def _check_no_shutdown(self, *, ask_systemd: bool) -> None:
        check_no_shutdown(self.spec, self.node, self._reporter, self._client, ask_systemd=ask_systemd)

    def _check_undrained(self, session: Session, deadline: Deadline, *, must_ask: bool) -> None:
        """Raise Drained, unless this run is nested in work that the drain is waiting for (`nesting.py`)."""
        if not self._is_step_of_running_work(session, deadline):
            self._drain.check(session, self._role, deadline, must_ask=must_ask)

    def _is_step_of_running_work(self, session: Session, deadline: Deadline) -> bool:
        return not is_service(self.spec) and (self.is_nested() or is_inside_run(session, deadline))

    def _leave_as_unfit(self, session: Session, error: NotFit) -> None:
        """Leave the queue, and tell the agent and the voters why."""
        if isinstance(error, CheckFailed):
            why = error.why
            self._reporter.report_phase(Phase.UNFIT, why)
        else:
            why = reasons.DRAINED
            self._reporter.report_phase(Phase.STANDBY)
        self._waiter.leave_queue(session)
        if not self._stop.is_set():
            self._unfit_standby.on_unfit(session, self.spec, why)

    def _slot_error(self, session: Session) -> SlotTaken | None:
        """Return the error for a slot that a quorum knows to be used or paused."""
        with suppress(NoQuorum, NotFounded), self._waiter.limit.admitted(session, Caller.OTHER):
            return refusal(session, self.spec._replace(role=self._role))
        return None

    def _resolve_name(self, session: Session, holder: str | None = None) -> str:
        """Switch to the spelling of the role that the voters have stored, and return it."""
        role = session.name_of(self.spec.role, holder=holder, deadline=Deadline(DEFAULT_TIMEOUT_S))
        self.spec = self.spec._replace(role=role)
        return role

    # Step 2: winning the role

    def _win(self, session: Session, lock: RunLock) -> HeldRole | None:
        """Win the role, and set `held`. Returns None if the run should try again. Raises PolityError."""
        if self._stop.is_set():
            raise not_started()
        spec = self.spec._replace(timeout_s=self._waiter.limit.limited(self.spec.timeout_s))
        ended_up_to = abandoned_roles.clear(session, lock, Deadline(spec.timeout_s))
        self._ended_up_to[spec.role] = max(self._ended_up_to[spec.role], ended_up_to)
        try:
            with session.ignoring_leave():
                tenure = self._candidacy.win(session, spec, lock)
        except LostElection:
            if self._candidacy.winning_tenure is not None and not spec.wait:  # a waiter does this itself
                record_use_if_held_permanently(session, spec, self._candidacy.winning_tenure)
            raise
        if tenure is None:
            return None
        logger.debug("%s: won term %d, because a quorum accepted the request", spec.role, tenure.term)
        return self._begin_tenure(session, lock, tenure)

    def _begin_tenure(self, session: Session, lock: RunLock, tenure: Tenure) -> HeldRole:
        """Record a tenure that this run has won: in `held`, the report, the run file and the role's use."""
        session.waits_for_agent = False  # other runs take over if the first lease is late
        # If the name is stored in two Unicode forms, the election has chosen one.
        self._resolve_name(session, holder=session.node)
        self.held = HeldRole(
            self.spec,
            self._client,
            session.node,
            tenure,
            session.voter_list(),
            lock,
            on_phase=self._reporter.report_phase,
        )
        self._reporter.report_phase(Phase.STARTING, seat=self.spec.role, term=tenure.term)
        self._earlier_until_s = 0.0
        self._has_passed_drain_check = False
        self.was_released = False
        # Write after setting `held`, so that `execute` releases the role if the disk is full.
        lock.write(self.spec.role, tenure.term)
        if note := note_on_case(session, self.spec.role, tenure):
            self._frontend.log().warning("%s", note)
        self._waiter.leave_queue(session)
        # Only the winner records the role's use. It must finish before other runs give up on its first lease.
        record_use(session, self._role, self.spec, tenure, first_lease_s(self.spec.bounds) / 2)
        return self.held

    def _release_if_drained_or_paused(self, session: Session, held: HeldRole) -> None:
        """Release the role and raise an error if the node is drained or the role is paused.

        The check follows the win, so that either the drain or pause sees this run, or this run sees it. It
        precedes the handover, so that a drain that starts during a long handover does not leave the role
        without a successor.
        """
        deadline = Deadline(self.spec.query_timeout_s)
        try:
            self._check_undrained(session, deadline, must_ask=True)
            self._check_unpaused(session, deadline)
        except (Drained, Paused) as error:
            # Only the slot history needs the exact text NOT_STARTED. For a service it would count as a
            # failure.
            reason = NOT_STARTED if self.spec.slot else f"{NOT_STARTED}: {error}"
            self._release(held, reason, released=self.is_free or held.tenure.released, leaves_slot_free=True)
            self.held = None
            raise
        self._catch_up.after_winning(session, self._role, held.tenure)
        self._check_clock(session, held)
        self._has_passed_drain_check = True

    def _check_unpaused(self, session: Session, deadline: Deadline) -> None:
        """Raise Paused if seat 1 is paused. A run that has won seat 1 does not need to check."""
        if self.spec.seat == 1:
            return
        first = session.tenure_of(self._role, deadline=deadline)
        if first.is_paused:
            raise paused(self._role, first)

    def _check_clock(self, session: Session, held: HeldRole) -> None:
        """Raise PolityError if the slot lies in the future, by the clocks of other nodes."""
        slot = self.spec.slot
        if not slot or not slot.line:
            return
        deadline = Deadline(min(ANSWER_S, first_lease_s(self.spec.bounds) / 4))
        error = future_slot(session, self.spec.role, slot, held.tenure.slot, deadline)
        if error:
            why = f"its clock was far ahead when it chose the slot {slot.plain_name}"
            self._reporter.on_failed_start(why)
            raise error

    # Step 3: waiting for earlier commands

    def _wait_for_earlier_commands(self, session: Session, held: HeldRole) -> bool:
        """Wait until no earlier command can be running. Returns False if there was nothing to wait for."""
        first_s = _POLL_S if session.has_agent else _LONGEST_POLL_S
        polls = 1 if self._earlier_until_s else 0  # the winner may have asked once already
        while not self._stop.is_set():
            if polls:
                pause_s = backoff_s(polls, first_s, _LONGEST_POLL_S)
                self._stop.wait(min(self._earlier_until_s - boottime_s(), pause_s))
            with self._admitted_as_holder(session, held):
                if not self._is_earlier_running(session, held):
                    return polls > 0
            if self._waiter.limit.is_out_of_time:
                raise Busy(
                    f"the previous holder of {held.spec.role} may still be running",
                    hint=f"try again in {ceil(self._earlier_until_s - boottime_s())} s, or wait longer",
                )
            polls += 1
        raise not_started()

    def _is_earlier_running(self, session: Session, held: HeldRole) -> bool:
        """Return whether an earlier command may still be running, and report it if so."""
        if self._stop.is_set():
            raise not_started()
        role = held.spec.role
        term = held.tenure.term
        deadline = Deadline(self.spec.query_timeout_s)
        ended_up_to = self._ended_up_to[role]
        wait = wait_for_runs(session, role, held.tenure, ended_up_to=ended_up_to, deadline=deadline)
        self._rescues.observe(held.voter_list.polity)
        until_s = max(boottime_s() + wait.left_s, self._rescues.rescued_s + self.spec.bounds.lease_s)
        # Never extend the wait: an earlier holder that renews its lease from now on learns that it has lost
        # the role, and stops.
        if not self._earlier_until_s or until_s < self._earlier_until_s:
            self._earlier_until_s = until_s
        left_s = self._earlier_until_s - boottime_s()
        if left_s <= 0:
            why = _why_no_wait(held.tenure, wait)
            logger.debug("%s: not waiting for a previous holder in term %d, because %s", role, term, why)
            self._ended_up_to[role] = term  # this term's command has not started yet
            return False
        where = f" on {wait.node}" if wait.node else ""
        self._waiter.messages.report_once(
            f"{self.node} holds {role} (term {term}); "
            + Hint(
                "the command starts once the previous one",
                for_library="the block starts once the previous work",
            )
            + f"{where} has stopped, in {ceil(left_s)} s at most",
            topic=term,
        )
        return True

    def _release_if_unfit(self, session: Session, settings: Settings, held: HeldRole) -> None:
        """Repeat the eligibility checks, because a handover may take a minute.

        If they fail, release the role and raise NotFit.
        """
        try:
            check_eligible(settings.failover_of(self._role), self.node, self._stop)
            self._work.check_eligible(session, self.spec)
            self._check_no_shutdown(ask_systemd=True)
        except NotFit:
            self._release(held, NOT_STARTED, released=True, leaves_slot_free=True)
            self.held = None
            raise

    # Step 4: the first lease

    def _confirm(self, session: Session, held: HeldRole) -> HeldRole | None:
        """Have a quorum confirm the role, and use the slot. Returns None if the role was lost."""
        if self.spec.slot and is_too_old(self.spec.slot):
            raise too_old(self.spec.role, self.spec.slot)
        check_has_joined(session)
        held.lock.note_free(self.spec.role, held.tenure.term, held.voter_list.polity)
        asked_s = boottime_s()
        deadline = Deadline(self.spec.query_timeout_s)
        current = held.use_slot(session, deadline) if self.spec.slot else held.confirm(session, deadline)
        if held.is_held_in(current):
            lease_s = self.spec.bounds.lease_s
            logger.debug(
                "%s: may start, because a quorum recorded a lease of %d s and reports %s",
                self.spec.role,
                lease_s,
                current,
            )
            self.held = held._replace(tenure=current, confirmed_s=asked_s)
            return self.held
        logger.debug("%s: not starting, because a quorum reports %s", self.spec.role, current)
        held.note_end()  # other nodes need not wait for the lease
        self.held = None
        leave_term(held.lock, self.spec.role, self.node, current)
        return None

    # Step 6: releasing the role

    def _keeps_role(self, ended: Ended) -> bool:
        """Return whether --keep applies: the command ran, stayed healthy, and did not lose the role."""
        return self.spec.keep and not (ended.unstarted or ended.lost or ended.unhealthy)

    def _code_to_record(self, ended: Ended) -> int | None:
        """Return the exit code to store with the vacancy.

        A plain lock stores none, so that it cannot make a service look finished or a failed job look
        successful.
        """
        use = use_of(self.spec)
        if use is None or use.kind is Kind.LOCK:
            return None
        return ended.own_code

    def _release_unused(self) -> None:
        if self.held is not None:
            self._release(self.held, NOT_STARTED, released=self.is_free, leaves_slot_free=True)

    def _release(
        self,
        held: HeldRole,
        reason: str,
        *,
        released: bool,
        leaves_slot_free: bool,
        exit_code: int | None = None,
    ) -> None:
        """Release the role. Errors are only reported, because the agent or the hook retries."""
        work = "has stopped" if released else "may still be running, here or on another node"
        logger.debug("%s: releasing term %d: %s; the work %s", held.spec.role, held.tenure.term, reason, work)
        try:
            if released and held.lock.is_on_terminal:
                held.lock.note_idle()  # if this process dies now, those left running must not keep the role
            with self._frontend.releasing_role(held) as stop:
                self.was_released = held.release(
                    released=released,
                    leaves_slot_free=leaves_slot_free,
                    exit_code=exit_code,
                    reason=reason,
                    stop=stop,
                )
        except (PolityError, *_RESOURCE_ERRORS) as error:
            if released:
                with suppress(*_RESOURCE_ERRORS):
                    held.note_end()
                    held.lock.note_idle(exit_code if self.spec.slot else None)
            self._frontend.report(
                f"could not release {held.spec.role} (term {held.tenure.term}): {error}",
                hint="polity keeps retrying on this node; to release the role manually, run `polity resign "
                f"{shell_word(held.spec.role)}`",
                is_urgent=True,
            )

    def _stop_reporting(self) -> None:
        if self._owns_reporter:
            self._reporter.close()


def _why_no_wait(tenure: Tenure, wait: Wait) -> str:
    """Return why the winner of this tenure need not wait any longer, for the log."""
    if tenure.term <= 1:
        return "no node has held the role before"
    if tenure.released:
        return "the previous holder stopped and released the role"
    if wait.left_s:
        return "the previous holder's lease has expired"
    return "a quorum reports no lease that is still in use"

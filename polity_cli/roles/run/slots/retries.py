"""Monitors a slot after this node's first attempt, to retry it or to report that no node is running it.

Each attempt is an ordinary run with its own slot name (`attempts.py`). The voters therefore allow it only
once, and the handover prevents it from overlapping the previous attempt. This module decides when the next
attempt may start:

- The number of attempts comes from the register. The log may also contain attempts that only a minority
  accepted.
- A retry requires proof of failure: a quorum's log must show the next tenure, with a reason that means
  failure. Only the node that creates a tenure sends its reason, so a reason may be missing but is never
  wrong. A tenure has only one successor, so a recorded failure permanently rules out a recorded success.
- An expired lease proves nothing, because the holder may still record a success. A recall resolves this.

If no attempt succeeds, the node that made the last one reports the failure. If that node is dead, the node
that recalled the role reports it. If in doubt, every node does.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from math import inf
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.follow import Follower
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.core.consensus.endings import Cause
from polity_cli.core.consensus.history import HistoryEntry, entry_of, missing
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.slot import check_slot, is_after
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.gate import Caller, admitted
from polity_cli.core.operations.rescue_wait import RescueUnderWay, recognising_rescues
from polity_cli.errors import (
    Drained,
    LostElection,
    NoQuorum,
    NotFit,
    NotFounded,
    OutcomeUnknown,
    Paused,
    PolityError,
    SerfError,
    SlotTaken,
)
from polity_cli.roles.run.frontend import Frontend, not_started
from polity_cli.roles.run.held_role import check_released
from polity_cli.roles.run.reasons import lease_over
from polity_cli.roles.run.slots.attempts import attempt_slot, split_attempt
from polity_cli.roles.run.slots.catch_up import NothingToCatchUp
from polity_cli.roles.run.slots.cron import cron_zone, next_slot, time_of
from polity_cli.roles.run.slots.runs import (
    MAY_TAKE_S,
    SlotOutcome,
    SlotPaused,
    SlotRun,
    SlotSkipped,
    age_s,
    read_log,
    refusal,
    skip_message,
    slot_runs,
    with_lease_expiry,
)
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec, Slot
from polity_cli.roles.run.work import Ended
from polity_cli.system.clock import Deadline, backoff_s, monotonic
from polity_cli.system.shell import shell_word

_WAIT_FOR_OTHERS_S = 60.0
"""How long an ineligible node waits for another node to use the slot. A timer may start a minute late.

A drained node waits for MAY_TAKE_S, because its drain may have caused a handover.
"""
_DRAINED_WAIT_FOR_ID_S = 10.0
"""How long a drained node waits instead if the slot is an ID without retries.

Its caller is usually a hook that must not hang, and the other nodes get the same event within seconds.
"""
_QUERY_INTERVAL_S = 60.0
"""How often to query a quorum while nothing seems to change, in case the local voter missed a change."""
_POLL_S = 1.0
"""The minimum polling interval. A voter that runs as a hook can handle about one query per second."""
_NOTIFICATION_DELAY_S = 0.2
"""The delay after a notification, which may arrive with the first vote.

An immediate query could complete the decision itself, and the reason would then be missing from the log.
"""
_AGENTS_PENALTY_S = 3.0
_HOOKS_PENALTY_S = 15.0
"""The extra delay per attempt made on this node, so that others go first.

It is three times a slow election.
"""
_TRANSIENT_ERRORS = NoQuorum, OutcomeUnknown, SerfError, NotFounded, RescueUnderWay


def has_failed(run: SlotRun) -> bool:
    """Return whether the log proves a failure that calls for another attempt."""
    if run.fate is SlotOutcome.CUT_OFF:
        return run.ending.calls_for_retry
    return bool(run.exit_code)


def _is_unfinished(run: SlotRun) -> bool:
    """Return whether the command exited with 0, but polity had to stop its background processes."""
    return run.ending.cause is Cause.DETACHED


def _obstacle_text(obstacle: PolityError, slot: Slot) -> str:
    """Explain why a run could not start. For an added job, use the words of its history."""
    if slot.is_added and isinstance(obstacle, LostElection) and not isinstance(obstacle, Paused):
        return f"the previous run is still active on {obstacle.holder}"
    return str(obstacle)


def described(role: str, run: SlotRun) -> str:
    """Describe an attempt and its result for a message."""
    return f"attempt {run.attempt} of {run.title(role)} {run.how_it_ended}"


class SlotProgress(NamedTuple):
    """The state of a slot according to a quorum: the role's tenure, and the attempts, newest first."""

    tenure: Tenure = VACANT
    runs: Sequence[SlotRun] = ()


def progress_of(slot: str, tenure: Tenure, log: Sequence[HistoryEntry]) -> SlotProgress:
    """Find a slot's attempts in a log. For the current slot, the first result matches the register."""
    log = [entry for entry in log if entry.term <= tenure.term]
    by_attempt: dict[int, SlotRun] = {}
    for run in slot_runs(log, tenure):
        if run.slot == slot and tenure.has_had(run.recorded):
            by_attempt.setdefault(run.attempt, run)  # in an earlier term, only a minority accepted the use
    current, attempt_count = split_attempt(tenure.slot)
    if current == slot:
        latest = by_attempt.get(attempt_count)
        if latest is None or _may_lack_end(latest, tenure, log):
            by_attempt[attempt_count] = SlotRun(slot, SlotOutcome.UNKNOWN, attempt=attempt_count)
        if tenure.exit_code == 0:  # only the log proves a failure
            by_attempt[attempt_count] = by_attempt[attempt_count].settled_by(tenure)
    return SlotProgress(tenure, [by_attempt[attempt] for attempt in sorted(by_attempt, reverse=True)])


def _may_lack_end(run: SlotRun, tenure: Tenure, log: Sequence[HistoryEntry]) -> bool:
    """Return whether the log lacks a tenure between a run and the current `tenure`."""
    if run.fate is SlotOutcome.RUNNING and run.term != tenure.term:
        return True
    gaps = missing([entry_of(tenure, 0, is_chosen=True), *log])
    return any(term > (run.term or 0) for term in gaps)


def _wait_limit_s(spec: RunSpec, conflict: PolityError) -> float:
    """Return how long a run that has not started waits for another node to use the slot."""
    if spec.wait or not isinstance(conflict, NotFit):
        return 0.0
    if not isinstance(conflict, Drained):
        return _WAIT_FOR_OTHERS_S
    is_scheduled = spec.slot is not None and bool(spec.slot.line)
    return MAY_TAKE_S if is_scheduled or spec.has_retries else _DRAINED_WAIT_FOR_ID_S


class Attempts:
    """Manages a command's attempts at a slot. With `is_silent`, ordinary conflicts produce no output.

    `progress` is the latest state from a quorum, and `own` contains the attempts that this process started.
    """

    def __init__(
        self, spec: RunSpec, slot: Slot, client: Client, frontend: Frontend, *, is_silent: bool
    ) -> None:
        self.progress = SlotProgress()
        self.own: dict[int, Ended] = {}
        self._spec = spec
        self._slot = slot
        self._client = client
        self._frontend = frontend
        self._is_silent = is_silent
        self._role = spec.role
        self._follower: Follower | None = None
        self._asked_s = -inf
        self._ended_s: dict[int, float] = {}
        """For each attempt: when this process first saw that it had ended."""
        self._recalled_attempt = 0
        """The attempt that this process recalled, or may have recalled, after its lease expired."""

    @property
    def own_latest(self) -> Ended | None:
        """How the slot's latest known attempt ended, if this process made it."""
        attempts = [*self.own, *(run.attempt for run in self.progress.runs)]
        return self.own.get(max(attempts, default=0))

    def make(self, execute: Callable[[RunSpec], Ended]) -> Ended:
        """Call `execute` for each attempt until this process has nothing more to do.

        Return the result of the final attempt. Raises PolityError if this process did not make it.
        """
        slot = self._slot_for_rerun() if self._slot.is_rerun else self._slot
        spec = self._spec._replace(slot=slot)
        while True:
            try:
                ended = execute(spec)
            except PolityError as error:
                if error.exit_code != SlotTaken.exit_code or isinstance(error, NothingToCatchUp):
                    raise
                self._after_conflict(spec, error)
            else:
                if ended.unstarted:
                    return ended  # the slot is free again, so other nodes can request it
                self.own[slot.attempt] = ended
                must_end = ended.stopped_by or self._frontend.was_signalled
                if not ended.calls_for_retry or slot.attempt > slot.retries or must_end:
                    return ended
            slot = self._await_next_attempt()
            # A later attempt waits through outages, and for a role that is held.
            spec = spec._replace(slot=slot, wait=True, wait_for_s=min(self._spec.wait_for_s, self._left_s()))

    def _after_conflict(self, spec: RunSpec, error: PolityError) -> None:
        """Return if another node is running the slot and it should be monitored.

        Otherwise raise the final error.
        """
        is_reported = isinstance(error, LostElection) and error.is_gone
        if is_reported or not (self._slot.retries or self._is_silent) or self._frontend.stop.is_set():
            raise error
        if self._slot.is_rerun:
            raise SlotTaken(str(error), is_news=True, hint=error.hint)
        if not isinstance(error, SlotTaken):
            error = self._await_slot_use(spec, error, min(_wait_limit_s(spec, error), self._left_s()))
        if error.is_news or isinstance(error, SlotPaused) or not self._slot.retries:
            raise error

    def _await_slot_use(self, spec: RunSpec, why: PolityError, wait_limit_s: float) -> SlotTaken:
        """Wait for another node to use the slot. Return an error that says whether one did."""
        until_s = monotonic() + wait_limit_s
        if wait_limit_s > 0:
            self._frontend.report(f"{why}; waiting {wait_limit_s:.0f} s for another node to start")
        with self._closing_follower():
            while True:
                # If the query keeps failing, the slot is reported as not started.
                with suppress(*_TRANSIENT_ERRORS), self._session() as session:
                    if used := refusal(session, spec._replace(role=self._role)):
                        return used
                if monotonic() >= until_s:
                    return SlotSkipped(
                        skip_message(spec.role, self._slot.name, _obstacle_text(why, self._slot)),
                        obstacle=why,
                        hint=why.hint if isinstance(why, NotFit) else self._hint(),
                    )
                self._sleep(min(until_s - monotonic(), _WAIT_FOR_OTHERS_S / 4))

    def _slot_for_rerun(self) -> Slot:
        """Return the slot of one more attempt. Raises SlotTaken if the latest has succeeded or still runs."""
        slot = self._slot
        with suppress(NotFounded), self._closing_follower(), self._session() as session:
            self._refresh_progress(session)
        tenure, runs = self.progress
        if not tenure.has_had(slot.name):
            return slot
        why = self._why_superseded()
        if runs and (runs[0].exit_code == 0 or runs[0].fate is SlotOutcome.RUNNING):
            why = described(self._spec.role, runs[0])
        elif runs and slot.line and runs[0].has_other_schedule(slot.line):
            why = f"{runs[0].user} has used the slot"
        if why:
            raise SlotTaken(f"nothing was started: {why}", is_news=True)
        return slot._replace(name=check_slot(attempt_slot(slot.name, runs[0].attempt + 1)))

    def _await_next_attempt(self) -> Slot:
        """Wait until this node should make an attempt. Raises PolityError if there will be none."""
        failures = 0
        may_have_changed = True
        with self._closing_follower():
            while True:
                try:
                    with self._session() as session:
                        if may_have_changed or not self._seems_running(session):
                            self._refresh_progress(session)
                        delay_s = self._next_delay_s(session)
                        failures = 0
                except _TRANSIENT_ERRORS:
                    if self._left_s() <= 0:
                        raise
                    failures += 1
                    delay_s = backoff_s(failures, _POLL_S, _QUERY_INTERVAL_S)
                if delay_s <= 0:
                    return self._next_attempt()
                may_have_changed = self._sleep(min(delay_s, _QUERY_INTERVAL_S, self._left_s()))
                if self._left_s() <= 0:
                    may_have_changed = True  # the final result must be based on a quorum's reply

    def _next_attempt(self) -> Slot:
        runs = self.progress.runs
        return self._slot._replace(name=attempt_slot(self._slot.name, runs[0].attempt + 1 if runs else 1))

    def _next_delay_s(self, session: Session) -> float:
        """Return how long to sleep, or 0 if the next attempt is due. Raises SlotTaken if none will come."""
        spec = self._spec
        tenure, runs = self.progress
        left_s = self._left_s()
        if not tenure.has_had(self._slot.name):
            return 0.0  # the winner could not start its command, and has freed the slot
        if not runs:
            raise SlotTaken(f"nothing was started: {self._why_superseded()}", is_news=True, hint=self._hint())
        latest = runs[0]
        if latest.exit_code == 0:
            raise SlotTaken(described(spec.role, latest))
        if latest.fate is not SlotOutcome.RUNNING:
            return self._delay_after_failure_s(latest, left_s, has_agent=session.has_agent)
        if left_s <= 0:
            raise SlotTaken(described(spec.role, latest), is_news=latest.attempt in self.own)
        return max(_POLL_S, spec.bounds.lease_s / 4)

    def _delay_after_failure_s(self, latest: SlotRun, left_s: float, *, has_agent: bool) -> float:
        """Return the delay before retrying a failed attempt. Raises SlotTaken if there is no retry."""
        delay_s = self._slot.retry_delay_s
        is_new = latest.attempt not in self._ended_s
        if is_new:
            self._ended_s[latest.attempt] = monotonic()
        ended_ago_s = monotonic() - self._ended_s[latest.attempt]
        if not has_failed(latest):
            if not latest.reason and ended_ago_s < QUERY_TIMEOUT_S and left_s > 0:
                return _POLL_S  # a voter that has the reason may answer the next time
            why = "it will not be retried, because it may have succeeded"
            raise self._final_error(latest, why, is_reported=_is_unfinished(latest))
        if latest.attempt > self._slot.retries:
            raise self._final_error(latest, "", is_reported=True)
        if why := self._why_superseded():
            raise self._final_error(latest, why, is_reported=True)
        if left_s <= max(0.0, delay_s - ended_ago_s):
            # If the failure is recent, the failed node reaches the same conclusion and reports it. Later,
            # that node may be down.
            raise self._final_error(latest, "it is too late for another attempt", is_reported=is_new)
        if is_new:
            self._frontend.report(f"{described(self._spec.role, latest)}; retrying in {delay_s:g} s")
        penalty_s = len(self.own) * (_AGENTS_PENALTY_S if has_agent else _HOOKS_PENALTY_S)
        return max(0.0, delay_s + penalty_s - ended_ago_s)

    def _final_error(self, latest: SlotRun, why: str, *, is_reported: bool) -> SlotTaken:
        """Return the final error. With `is_reported`, only the best-informed node reports it."""
        text = described(self._spec.role, latest)
        if why:
            text += f"; {why}"
        is_own = latest.attempt in self.own or latest.attempt == self._recalled_attempt
        has_reporting_node = (
            latest.fate is SlotOutcome.ENDED
            or _is_unfinished(latest)
            or latest.ending.cause is Cause.LEASE_OVER
        )
        is_reported_elsewhere = is_reported and has_reporting_node and not is_own
        return SlotTaken(text, is_news=not is_reported_elsewhere, hint=self._hint())

    def _refresh_progress(self, session: Session) -> None:
        """Refresh `progress`, and recall the role if the attempt's lease has expired. Raises PolityError."""
        deadline = Deadline(self._spec.timeout_s)
        tenure = session.tenure_of(self._role, deadline=deadline)
        if not tenure.has_had(self._slot.name):
            self.progress = SlotProgress(tenure)
        elif not self._is_progress_current(tenure):
            self.progress = self._read_progress(session, tenure, deadline)
        self._asked_s = monotonic()
        if not self._spec.takes_over:
            return
        runs = list(self.progress.runs)
        is_lease_over = with_lease_expiry(session, self._role, tenure, runs, deadline=deadline) != runs
        if is_lease_over:
            self._recall(session, tenure, runs[0].attempt)
            self._refresh_progress(session)

    def _is_progress_current(self, tenure: Tenure) -> bool:
        """Return whether another read of the log could add nothing to `progress`."""
        known, runs = self.progress
        if tenure != known or not runs:
            return False
        return runs[0].fate is SlotOutcome.RUNNING or has_failed(runs[0])

    def _read_progress(self, session: Session, tenure: Tenure, deadline: Deadline) -> SlotProgress:
        slot = self._slot.name

        def counts(run: SlotRun) -> bool:
            return not is_after(run.slot, slot)

        _, attempt_count = split_attempt(tenure.slot)
        log = read_log(session, self._role, tenure, attempt_count, deadline=deadline, counts=counts)
        return progress_of(slot, tenure, log)

    def _recall(self, session: Session, tenure: Tenure, attempt: int) -> None:
        """Recall the role from an attempt whose lease has expired. Raises PolityError."""
        before = self._recalled_attempt
        self._recalled_attempt = attempt  # first, because a recall that raises may have taken effect
        outcome = session.recall(
            self._role,
            holder=tenure.holder,
            term=tenure.term,
            deadline=Deadline(self._spec.timeout_s),
            reason=lease_over(tenure.holder),
        )
        if outcome.verdict in (Verdict.VACANT, Verdict.GUARD, Verdict.NO_QUORUM):
            self._recalled_attempt = before
        check_released(session, self._role, outcome)

    def _seems_running(self, session: Session) -> bool:
        """Return whether the local voter shows the latest attempt as running. This sends no query."""
        tenure, runs = self.progress
        if (
            not runs
            or runs[0].fate is not SlotOutcome.RUNNING
            or monotonic() >= self._asked_s + _QUERY_INTERVAL_S
        ):
            return False
        lease = own_voter.running_lease(session, self._role)
        return lease is not None and lease.term == tenure.term

    @contextmanager
    def _session(self) -> Iterator[Session]:
        """Borrow a session, and begin to follow the role. Use this within `_closing_follower`."""
        spec = self._spec
        with (
            self._frontend.session(
                self._client, spec.timeout_s, SessionOptions(waits_for_agent=True)
            ) as session,
            recognising_rescues(session, was_waiting=self._follower is not None),
            admitted(session, Caller.OTHER, spec.timeout_s),
        ):
            if self._follower is None:
                self._role = session.name_of(spec.role, deadline=Deadline(spec.timeout_s))
                self._follower = self._client.follow(session.node, [self._role], self._frontend.stop)
                self._follower.wait(0)  # the first call reports the role in any case
            yield session

    @contextmanager
    def _closing_follower(self) -> Iterator[None]:
        """Close the follower that `_session` may open within this `with` block."""
        try:
            yield
        finally:
            if self._follower is not None:
                self._follower.close()
                self._follower = None

    def _sleep(self, timeout_s: float) -> bool:
        """Sleep, and return whether the role may have changed. Raises PolityError if the run is stopped."""
        stop = self._frontend.stop
        if self._follower is None:
            may_have_changed = not stop.wait(timeout_s)
        else:
            may_have_changed = bool(self._follower.wait(timeout_s))
            if may_have_changed:
                stop.wait(_NOTIFICATION_DELAY_S)
        if stop.is_set():
            raise not_started()
        return may_have_changed

    def _left_s(self) -> float:
        """Return the time left to start an attempt, as limited by the next slot and by --start-within."""
        slot = self._slot
        if not slot.line:
            return inf
        following = next_slot(slot.line, time_of(slot.name).astimezone(cron_zone()))
        return min(-age_s(following), slot.start_within_s - age_s(slot.name))

    def _why_superseded(self) -> str:
        """Return why the register rules out another attempt for the slot, or "" if it does not."""
        current = split_attempt(self.progress.tenure.slot)[0]
        if current == self._slot.name:
            return ""
        return f"{self._spec.role} has already moved on to the run for {current}"

    def _hint(self) -> str:
        command = "job history" if self._slot.is_added else "slots"
        return f"run `polity {command} {shell_word(self._spec.role)}` to see past and current runs"

"""Reconstructs a job's history from its role's log: when each slot started, and what the result was.

The reason that is recorded when a role is released contains the command's result. A crashed node records
nothing, so for the current tenure the lease shows whether the command can still be running.
"""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime, tzinfo
from enum import Enum
from math import inf
from typing import NamedTuple

from polity_cli.core.client.explain import slot_taken
from polity_cli.core.client.role_names import answered
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.endings import LEFT_HELD, NO_ENDING, Cause, Ending
from polity_cli.core.consensus.history import HistoryEntry, merged
from polity_cli.core.consensus.slot import NO_SLOT, is_after, order_of
from polity_cli.core.consensus.tenure import MAX_TERM, PAUSED, Tenure
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.waiters import has_voting_ledger
from polity_cli.errors import NoQuorum, NotFounded, PolityError, SerfError, SlotTaken
from polity_cli.hints import ITS_COMMAND, Hint
from polity_cli.roles.run.reasons import WHY_LEFT_HELD
from polity_cli.roles.run.slots.attempts import attempt_slot, split_attempt
from polity_cli.roles.run.slots.cron import is_on_schedule, latest_slots, time_of
from polity_cli.roles.run.slots.slot_user import SlotUser, command_digest, split_note
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec, Slot, run_title, slot_name
from polity_cli.roles.run.takeover import lease_is_over
from polity_cli.system.clock import Deadline, time, utc
from polity_cli.system.shell import shell_word

SHARED_ROLE_HINT = Hint(
    "a role runs only one command per scheduled time: give this job a role of its own",
    for_library="a role uses each slot once: give this work a role of its own",
)
RETRY_ID_ADVICE = "To try again, use a later ID"
"""The advice for an ID that has failed or was interrupted. Unlike --rerun, it also works for an event."""
_COMMIT_ID = re.compile(r"(?=.*[a-f])[0-9a-f]{7,}")
_TENURES_PER_SLOT = 4
"""How many log entries to read initially per slot. A slot adds two, and other holders add more."""
_MAX_PARTIAL_READ = 64
_STALE_SLOT_HOURS = 2
"""If a job starts this many hours after its slot, --slot probably does not match the real schedule."""
_CRON_START_WINDOW_S = 60
"""Cron starts a job within its scheduled minute, so a pause that begins later did not skip the slot."""
MAY_TAKE_S = 300
"""How late a command may start: the election takes time, and an earlier command may still run."""
_MAX_START_WITHIN_S = 1e6
"""The largest value that --start-within accepts. A damaged report may contain more."""


class SlotPaused(SlotTaken):
    """The role is paused, so the slot is skipped and is not retried."""


class SlotSkipped(SlotTaken):
    """This node has given up on a slot for which it knows of no run. `obstacle` is the cause, if known."""

    def __init__(self, message: str, *, hint: str, obstacle: PolityError | None = None) -> None:
        super().__init__(message, is_news=True, hint=hint)
        self.obstacle = obstacle


def skip_message(role: str, slot: str, why: str) -> str:
    """Return the message for a run that this node has skipped."""
    return f"nothing was started for {run_title(role, slot)}: {why}"


def slot_paused_error(spec: RunSpec, tenure: Tenure) -> SlotPaused | None:
    """Return the error for a slot that is skipped because `tenure` is a pause."""
    if not spec.slot or not spec.is_skipped_in(tenure):
        return None
    return SlotPaused(
        skip_message(spec.role, spec.slot.name, f"{spec.role} is paused"),
        # A schedule has a next time after the pause, but nothing brings an ID back.
        is_news=spec.slot.is_rerun or not spec.slot.line,
        hint="run `polity status` to see when and why it was paused",
    )


class SlotOutcome(Enum):
    RUNNING = "running"
    ENDED = "ended"
    CUT_OFF = "cut_off"
    """The role was lost, polity was stopped or killed, or the node died, before the command had ended."""
    MISSED = "missed"
    """No command has started."""
    PAUSED = "paused"
    """No command has started, because the role was paused."""
    UNKNOWN = "unknown"
    """The slot was used, but the voters no longer know how its command ended."""


class SlotRun(NamedTuple):
    """One attempt to run a slot. The times are Unix times, or None if unknown."""

    slot: str
    fate: SlotOutcome
    node: str | None = None
    term: int | None = None
    begun_at: int | None = None
    ended_at: int | None = None
    exit_code: int | None = None
    reason: str = ""
    """Why the command was interrupted, or the slot was missed."""
    user: SlotUser | None = None
    attempt: int = 1
    ending: Ending = NO_ENDING

    @property
    def recorded(self) -> str:
        """The slot as the voters record it, including the suffix of a retry."""
        return attempt_slot(self.slot, self.attempt)

    def title(self, role: str) -> str:
        return run_title(role, self.slot, self.node)

    @property
    def how_it_ended(self) -> str:
        """The outcome as a verb phrase, for example "is running"."""
        reason = WHY_LEFT_HELD if self.reason == LEFT_HELD else self.reason
        why = f": {reason}" if reason else ""
        match self.fate:
            case SlotOutcome.RUNNING:
                return "is running"
            case SlotOutcome.ENDED:
                return f"exited with status {self.exit_code}{self._duration}"
            case SlotOutcome.CUT_OFF:
                return f"was interrupted{self._duration}{why}"
            case SlotOutcome.PAUSED:
                return f"was paused{why}"
            case SlotOutcome.UNKNOWN:
                return "was started, but its result is no longer recorded"
            case SlotOutcome.MISSED:
                return f"was missed{why}"

    @property
    def _duration(self) -> str:
        if self.begun_at is None or self.ended_at is None:
            return ""
        seconds = max(0, self.ended_at - self.begun_at)
        # A failover or a late release may come a day after the node died.
        if self.ending.cause is Cause.LEASE_OVER or self.reason == LEFT_HELD:
            return f" after at most {seconds} s"
        return f" after {seconds} s"

    @property
    def is_in_doubt(self) -> bool:
        """Whether other voters may know more about how the command ended."""
        return self.fate is SlotOutcome.UNKNOWN or (self.fate is SlotOutcome.CUT_OFF and not self.reason)

    def settled_by(self, current: Tenure) -> SlotRun:
        """Return this run with the exit code from `current`, if the log does not show how it ended."""
        if self.is_in_doubt and self.recorded == current.slot and current.exit_code is not None:
            ending = Ending(Cause.ENDED, current.exit_code)
            return self._replace(fate=SlotOutcome.ENDED, exit_code=ending.code, ending=ending)
        return self

    @property
    def is_good(self) -> bool:
        """Whether the attempt succeeded, or is not known to have failed or been missed."""
        return (
            self.fate in (SlotOutcome.RUNNING, SlotOutcome.PAUSED, SlotOutcome.UNKNOWN) or self.exit_code == 0
        )

    def ended(self, ending: Ending, reason: str, at: int) -> SlotRun:
        """Return a copy of this run, updated for a tenure that ended at `at`. `reason` is only displayed."""
        run = self._replace(ending=ending, ended_at=at)
        if ending.is_complete:
            return run._replace(fate=SlotOutcome.ENDED, exit_code=ending.code)
        return run._replace(fate=SlotOutcome.CUT_OFF, reason=split_note(reason)[0])

    def has_other_schedule(self, line: str) -> bool:
        """Return whether the slot is known to have been used by a job with a different schedule."""
        return self.user is not None and bool(self.user.line) and not self.user.has_times_of(line)

    def data(self) -> dict[str, object]:
        """Return the run as a dictionary for JSON output."""
        return {
            "slot": self.slot,
            "attempt": self.attempt,
            "fate": self.fate.value,
            "node": self.node,
            "term": self.term,
            "begun": None if self.begun_at is None else utc(self.begun_at),
            "ended": None if self.ended_at is None else utc(self.ended_at),
            "exit_code": self.exit_code,
            "reason": self.reason,
        }


def read_runs(
    session: Session,
    role: str,
    count: int,
    *,
    deadline: Deadline,
    counts: Callable[[SlotRun], bool] = lambda run: True,
) -> list[SlotRun]:
    """Read the results of a role's slots from a quorum, newest first. Raises PolityError.

    The list includes the latest `count` runs for which `counts` is true, if the voters have that many.
    """
    name, outcome = session.who_is_meant(role, deadline=deadline)
    current = answered(name, outcome, session.voter_list())
    if current.slot == NO_SLOT:
        return []
    runs = slot_runs(read_log(session, name, current, count, deadline=deadline, counts=counts), current)
    runs = [run.settled_by(current) for run in runs]
    return with_lease_expiry(session, name, current, runs, deadline=deadline)


def read_log(
    session: Session,
    role: str,
    current: Tenure,
    count: int,
    *,
    deadline: Deadline,
    counts: Callable[[SlotRun], bool] = lambda run: True,
) -> list[HistoryEntry]:
    """Read the log from `current` back to the latest `count` slots, however many tenures lie between."""
    limit = _TENURES_PER_SLOT * count
    while True:
        log = session.tenures(role, current=current, limit=limit, deadline=deadline)
        if len(log) < limit or sum(map(counts, slot_runs(log))) >= count:
            return log
        # Each read starts over, so one long read is quicker than several.
        limit = 8 * limit if 8 * limit <= _MAX_PARTIAL_READ else MAX_TERM


def with_lease_expiry(
    session: Session, role: str, current: Tenure, runs: Sequence[SlotRun], *, deadline: Deadline
) -> list[SlotRun]:
    """Return `runs`, with the current one marked as interrupted if its lease has expired. Raises NoQuorum."""
    if not runs or runs[0].fate is not SlotOutcome.RUNNING or runs[0].term != current.term:
        return list(runs)
    if own_voter.running_lease(session, role):
        return list(runs)  # This avoids querying the other voters about every healthy command.
    leases = session.leases.latest(role, deadline=deadline)
    # A run records its lease before it uses its slot, so a lease that no voter has must have expired.
    # `lease_is_over` alone would miss a lease that a voter change did not copy individually.
    has_no_running_lease = current.kind.expires and not any(lease.left_s or lease.older_s for lease in leases)
    if not has_no_running_lease and not lease_is_over(current, leases):
        return list(runs)
    if session.tenure_of(role, deadline=deadline) != current:
        return list(runs)  # The command may have succeeded since the log was read.
    interrupted = runs[0]._replace(
        fate=SlotOutcome.CUT_OFF,
        reason=f"the lease of {current.holder} is over",
        ending=Ending(Cause.LEASE_OVER),
    )
    return [interrupted, *runs[1:]]


def slot_runs(entries: Sequence[HistoryEntry], current: Tenure | None = None) -> list[SlotRun]:
    """Return the slot runs that are recorded in these log entries. Both lists are ordered newest first.

    The `current` tenure supplies the latest slot if the log does not reach back that far.
    """
    runs: list[SlotRun] = []
    for index, entry in enumerate(entries):
        successor = entries[index - 1] if index else None
        run = _run_of(entry, successor) if entry.slot else None
        if run is None:
            continue
        if successor and successor.is_rescued and runs and runs[-1].recorded == run.recorded:
            # A rescue has given the same run a second term.
            runs[-1] = runs[-1]._replace(begun_at=run.begun_at, user=run.user)
        else:
            runs.append(run)
    if current is not None and is_after(current.slot, runs[0].recorded if runs else NO_SLOT):
        runs.insert(0, _unlogged_run(current))
    return runs


def _run_of(entry: HistoryEntry, successor: HistoryEntry | None) -> SlotRun | None:
    """Return the run of a tenure that has used a slot, or None if its command was not started."""
    slot, attempt = split_attempt(entry.slot)
    _, user = split_note(entry.reason)
    run = SlotRun(slot, SlotOutcome.RUNNING, entry.holder, entry.term, entry.at, user=user, attempt=attempt)
    if successor is None:
        return run
    next_term = entry.term + (2 if successor.skips_a_term else 1)
    if successor.term > next_term:  # the log has a gap
        return run._replace(fate=SlotOutcome.UNKNOWN)
    if successor.ending.cause is Cause.NOT_STARTED:
        return None
    return run.ended(successor.ending, successor.reason, successor.at)


def _unlogged_run(current: Tenure) -> SlotRun:
    """Return the run of the latest slot when it is missing from the log.

    The scheduled time is used as its start time.
    """
    slot, attempt = split_attempt(current.slot)
    run = SlotRun(slot, SlotOutcome.UNKNOWN, begun_at=slot_time(slot), attempt=attempt)
    if current.is_vacant or current.slot == current.after_slot:
        return run
    return run._replace(fate=SlotOutcome.RUNNING, node=current.holder, term=current.term)


def slot_time(slot: str) -> int | None:
    """Return the Unix time of a cron slot, or None for any other kind of slot."""
    with suppress(ValueError):
        return int(time_of(slot).timestamp())
    return None


def age_s(slot: str) -> float:
    """Return the seconds since a cron slot was due, according to this node's clock."""
    return time() - time_of(slot).timestamp()


def is_too_old(slot: Slot) -> bool:
    return bool(slot.line) and slot.start_within_s < inf and age_s(slot.plain_name) >= slot.start_within_s


def too_old(role: str, slot: Slot) -> SlotTaken:
    """Return the error for a slot whose --start-within limit has passed."""
    why = f"it was due {age_s(slot.plain_name):.0f} s ago, and --start-within is {slot.start_within_s:.10g} s"
    return SlotSkipped(
        skip_message(role, slot.name, why), hint=f"to run it anyway, {_how_to_run(role, slot)}"
    )


def _how_to_run(role: str, slot: Slot) -> str:
    if slot.is_added:
        return f"use `polity job run {shell_word(role)}`"
    return "repeat the command manually with --rerun"


def why_lost(runs: Sequence[SlotRun], slot: str) -> str:
    """Return why a past slot was not completed, or "" if it was or still may be."""
    run = _latest_for(runs, slot)
    if run is not None:
        return ITS_COMMAND + f" {run.how_it_ended}" if run.fate is SlotOutcome.CUT_OFF else ""
    reaches_back = bool(runs) and is_after(slot, runs[-1].slot)
    later = [run.slot for run in runs if is_after(run.slot, slot)]
    if reaches_back and later:
        return Hint("the command", for_library="the work") + f" for {later[-1]} started first"
    return ""


def _latest_for(runs: Sequence[SlotRun], slot: str) -> SlotRun | None:
    return next((run for run in runs if run.slot == slot), None)


def finished_slot_error(session: Session, spec: RunSpec) -> SlotTaken | None:
    """Return the error for a slot whose command has ended, if this node's own ledger proves that.

    Once a vacancy has been committed, its slot stays used in every later tenure, so no quorum is needed. A
    tenure that has a holder may still free its slot.
    """
    slot = spec.slot
    if not slot or slot.attempt > 1:
        return None
    vacancy = own_voter.confirmed(session, spec.role)
    if not vacancy.is_vacant or vacancy.slot != slot.name:
        return None
    runs = _known_runs(session, spec.role, slot, vacancy)
    if not runs:
        return None
    return _used_slot_error(runs, spec, slot, session.node) or slot_taken(spec.role, vacancy)


def refusal(session: Session, spec: RunSpec) -> SlotTaken | None:
    """Ask a quorum whether the job's slot is used or paused, and return the error. Raises PolityError."""
    current = session.tenure_of(spec.role, deadline=Deadline(spec.query_timeout_s))
    if not current.has_had(slot_name(spec.slot)):
        return slot_paused_error(spec, current)
    return slot_not_run_error(session, spec, current) or slot_taken(spec.role, current)


def slot_not_run_error(session: Session, spec: RunSpec, current: Tenure | None = None) -> SlotTaken | None:
    """Return the error for a used slot in which the job's command did not run, or may not have.

    `current` is the role's tenure, if a quorum has just reported it.
    """
    slot = spec.slot
    if not slot or slot.attempt > 1:
        return None  # `retries.py` handles later attempts.
    deadline = Deadline(QUERY_TIMEOUT_S)

    def counts(run: SlotRun) -> bool:
        return not is_after(run.slot, slot.name)

    try:
        if current is None:
            runs = read_runs(session, spec.role, 1, deadline=deadline, counts=counts)
        else:
            runs = _known_runs(session, spec.role, slot, current)
            if not runs:
                log = read_log(session, spec.role, current, 1, deadline=deadline, counts=counts)
                runs = slot_runs(log, current)
            runs = with_lease_expiry(session, spec.role, current, runs, deadline=deadline)
    except NoQuorum, SerfError:
        runs = [] if current is None else slot_runs([], current)
    return _used_slot_error(runs, spec, slot, session.node)


def _known_runs(session: Session, role: str, slot: Slot, current: Tenure) -> list[SlotRun]:
    """Return the run of the job's slot, if this node's ledger has its full history up to `current`."""
    try:
        if not has_voting_ledger(session, Deadline(QUERY_TIMEOUT_S)):
            return []
        log = merged([own_voter.history(session, role, -1)])[:2]
    except NoQuorum, NotFounded:
        return []
    if not log or log[0].term != current.term or current.slot != slot.name:
        return []
    fate = SlotOutcome.ENDED if current.is_vacant else SlotOutcome.RUNNING
    return [run for run in slot_runs(log) if run.user and run.slot == slot.name and run.fate is fate]


def _used_slot_error(runs: Sequence[SlotRun], spec: RunSpec, slot: Slot, node: str) -> SlotTaken | None:
    """Return the error to report for a used slot, or None if the job simply ran on another node."""
    if not runs or is_after(slot.name, runs[0].recorded):
        return None
    is_single_attempt_id = not slot.line and not slot.retries
    if is_single_attempt_id and runs[0].slot != slot.name:
        return _earlier_id_error(runs, spec.role, slot)
    run = _latest_for(runs, slot.name)
    if run is None:
        return _incomplete_slot_error(runs, spec.role, slot) or _later_slot_error(runs, spec.role, slot)
    # With retries, an interrupted attempt is not the final result.
    if not slot.retries and (lost := _incomplete_slot_error(runs, spec.role, slot)):
        return lost
    if _is_another_job(run, spec, slot, node):
        return _other_job_error(run, spec.role, slot)
    if is_single_attempt_id and run.exit_code:
        return _failed_id_error(run, spec.role)
    may_be_retried = slot.retries and run.exit_code != 0
    # Finding another node's old run is normal for a deliberately late start. Finding this node's own run from
    # hours ago means that cron starts the job at times that --slot does not include.
    if run.node == node and not may_be_retried:
        return _stale_slot_error(spec.role, slot)
    return None


def _incomplete_slot_error(runs: Sequence[SlotRun], role: str, slot: Slot) -> SlotTaken | None:
    why = why_lost(runs, slot.name)
    if not why:
        return None
    hint = Hint(
        f"to run it again, {_how_to_run(role, slot)}" if slot.line else RETRY_ID_ADVICE,
        for_library="to try again, hold the role without a slot",
    )
    if runs[0].slot != slot.name and not slot.is_added:
        # `shell_word` already adds "--" before such a name.
        dashes = "" if role.startswith("-") else " --"
        hint = Hint(
            f"to run it anyway, omit the slot: `polity run {shell_word(role) + dashes} ...`",
            for_library="to run it anyway, hold the role without a slot",
        )
    return SlotTaken(f"{run_title(role, slot.name)} was not completed: " + why, is_news=True, hint=hint)


def _later_slot_error(runs: Sequence[SlotRun], role: str, slot: Slot) -> SlotTaken | None:
    """Return the error for a slot that has no recorded run, and sorts before the latest one."""
    if not slot.line:
        return None  # `retries.py` reports it, after reading the log again if that has failed here.
    why = f"the later run for {runs[0].slot} has already started, and this one is not recorded"
    return SlotTaken(
        skip_message(role, slot.name, why),
        is_news=True,
        hint="if the schedule is new, the job will run at its next scheduled time. Otherwise, compare the "
        "clocks and time zones of the nodes",
    )


def _earlier_id_error(runs: Sequence[SlotRun], role: str, slot: Slot) -> SlotTaken:
    """Return the error for an ID that sorts before the latest one.

    It is reported even if the ID has run, because the caller may want a rollback. It has only one line,
    because Serf can replay hundreds of old events at once.
    """
    latest = runs[0].recorded
    run = _latest_for(runs, slot.name)
    earlier = f"its earlier run {run.how_it_ended}" if run else "no run is recorded for it"
    advice = "To run it now, use a later ID"
    if _COMMIT_ID.fullmatch(latest) or _COMMIT_ID.fullmatch(slot.name):
        advice = (
            "Use a rising number or a date, and not a commit ID. "
            f"If those sort before {latest}, use a new role name on all nodes"
        )
    return SlotTaken(
        f"nothing was started for the slot {slot.name} of {role}: the later slot {latest} has already been "
        f"used, so {slot.name} sorts too early; {earlier}. {advice}",
        is_news=True,
    )


def _failed_id_error(run: SlotRun, role: str) -> SlotTaken:
    """Return the error for the latest ID if its run has failed.

    That is no news: the run has reported its failure, and cron may repeat the ID every minute.
    """
    where = f" on {run.node}" if run.node else ""
    return SlotTaken(
        f"nothing was started for the slot {run.slot} of {role}: it has already failed{where} "
        f"({run.how_it_ended}). {RETRY_ID_ADVICE}"
    )


def _other_job_error(run: SlotRun, role: str, slot: Slot) -> SlotTaken:
    text = f"nothing was started: the slot {slot.name} of {role} was used on {run.node} for "
    text += Hint("another command", for_library="other work")
    if run.user and run.user.line:
        text += f", by {run.user}"
    return SlotTaken(text, is_news=True, hint=SHARED_ROLE_HINT)


def _stale_slot_error(role: str, slot: Slot) -> SlotTaken | None:
    slot_at = slot_time(slot.name)
    hours = (time() - slot_at) / 3600 if slot_at else 0
    if hours < _STALE_SLOT_HOURS:
        return None
    return SlotTaken(
        f"nothing was started for {role}: its most recent scheduled time was {hours:.0f} h ago",
        is_news=True,
        hint=f"the slot {slot.name} has already been used. If the job is due now, --slot and cron differ in "
        "schedule or time zone",
    )


def _is_another_job(run: SlotRun, spec: RunSpec, slot: Slot, node: str) -> bool:
    """Return whether another job has used the slot.

    One cron line may expand to a different command on each node, for example with `$(hostname)`. If the
    schedules are the same, only the node that ran the command can therefore detect a second job. That node
    has both jobs, provided that all nodes share a crontab.
    """
    if run.user is None or run.user.command == command_digest(spec.work):
        return False
    return run.node == node or not run.user.has_times_of(slot.line)


def missed_after_s(start_within_s: float) -> float:
    """Return how long after its time a slot without a run counts as missed. 0 means no --start-within."""
    return min(max(MAY_TAKE_S, start_within_s), _MAX_START_WITHIN_S)


def due_slots(line: str, zone: tzinfo, count: int, now_s: float, start_within_s: float = 0) -> list[str]:
    """Return the latest slots of a cron line whose commands must have started by now. Raises BadInput."""
    before_s = now_s - missed_after_s(start_within_s)
    slots = latest_slots(line, count + 1, datetime.fromtimestamp(before_s, zone))
    return [slot for slot in slots if time_of(slot).timestamp() < before_s][:count]


def schedule_start(runs: Sequence[SlotRun], line: str, zone: tzinfo) -> str:
    """Return the slot from which `runs`, newest first, show that the job has had its present schedule."""
    start = runs[0].slot if runs else NO_SLOT
    for run in runs:
        if run.has_other_schedule(line) or not is_on_schedule(run.slot, line, zone):
            break
        start = run.slot
    return start


def with_missed(runs: Sequence[SlotRun], due: Sequence[str], line: str | None = None) -> list[SlotRun]:
    """Return these runs, plus a missed run for each `due` slot that has no run, newest first.

    Slots before the oldest run are omitted, because the voters may no longer have their history. If the
    schedule `line` is given, runs of other schedules are omitted too, so that their success cannot hide a
    failure.
    """
    by_slot = {run.slot: run for run in runs}
    oldest = runs[-1].slot if runs else NO_SLOT
    result = [run for run in runs if line is None or not run.has_other_schedule(line)]
    for slot in due:
        run = by_slot.get(slot)
        if run is None and is_after(slot, oldest):
            result.append(SlotRun(slot, SlotOutcome.MISSED))
        elif run is not None and run not in result:
            result.append(SlotRun(slot, SlotOutcome.MISSED, reason=f"{run.user} used the slot"))
    return sorted(result, key=lambda run: order_of(run.recorded), reverse=True)


def pause_of(slot: str, log: Sequence[HistoryEntry]) -> HistoryEntry | None:
    """Return the pause that caused a cron slot to be skipped, or None. `log` is ordered newest first."""
    slot_at = time_of(slot).timestamp()
    ended_at = inf
    for entry in log:
        if entry.holder == PAUSED and entry.at < slot_at + _CRON_START_WINDOW_S and slot_at <= ended_at:
            return entry
        ended_at = entry.at
    return None


def with_pauses(runs: Sequence[SlotRun], log: Sequence[HistoryEntry]) -> list[SlotRun]:
    """Return `runs`, with each slot that was missed during a pause marked as paused."""
    result = []
    for run in runs:
        is_unexplained = run.fate is SlotOutcome.MISSED and not run.reason
        pause = pause_of(run.slot, log) if is_unexplained else None
        result.append(run if pause is None else run._replace(fate=SlotOutcome.PAUSED, reason=pause.reason))
    return result

"""The commands of a role's slots, from its log: when each command started, and how it ended.

The reason with which a role is given back says how the command has ended. A node that dies gives nothing
back, so the lease says whether the command of the current tenure can still run.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime
from enum import Enum
from math import inf
from time import time
from typing import NamedTuple

from polity_cli.client import own_voter
from polity_cli.client.explain import shell_word, slot_taken
from polity_cli.client.role_names import answered
from polity_cli.client.session import Session
from polity_cli.client.waiters import has_voting_ledger
from polity_cli.consensus.history import HistoryEntry, merged
from polity_cli.consensus.slot import NO_SLOT, is_after, order_of
from polity_cli.consensus.tenure import MAX_TERM, PAUSED, Tenure
from polity_cli.errors import NoQuorum, NotFounded, SerfError, SlotTaken
from polity_cli.run.job import QUERY_TIMEOUT_S, Job
from polity_cli.run.reasons import Cause, ending_of
from polity_cli.run.slots.attempts import attempt_slot, split_attempt
from polity_cli.run.slots.cron import cron_zone, latest_slots, time_of
from polity_cli.run.slots.slot_user import SlotUser, split_note, user_of
from polity_cli.run.takeover import lease_is_over
from polity_cli.system.clock import Deadline, utc

SHARED_ROLE_HINT = (
    "a role runs one command for each slot: give this job a role of its own, or a later minute and --wait"
)
_LEASE_OF = "the lease of "
_TENURES_PER_SLOT = 4
"""Tenures to read at first for each slot: a slot adds two to the log, and other holders add more."""
_SHORT_LOG = 64
_LONG_H = 2
_STARTS_S = 60
"""cron starts a line within its minute, so a pause that begins later has not skipped the slot."""
MAY_TAKE_S = 300
"""How late a command may start: the election takes time, and an earlier command may still run."""


class SlotPaused(SlotTaken):
    """The role is paused, so the slot gets no command, and no further attempt."""


def slot_paused(job: Job) -> SlotPaused:
    return SlotPaused(
        f"nothing was started for the slot {job.plain_slot}: {job.role} is paused",
        is_news=job.is_rerun,
        hint="`polity status` shows since when, and why",
    )


class Fate(Enum):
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
    """One attempt for a slot. The times are in seconds since 1970; None if they are not known."""

    slot: str
    fate: Fate
    node: str | None = None
    term: int | None = None
    begun_at: int | None = None
    ended_at: int | None = None
    exit_code: int | None = None
    reason: str = ""
    """Why the command was cut off, or the slot was missed."""
    user: SlotUser | None = None
    attempt: int = 1

    @property
    def recorded(self) -> str:
        """The slot as the voters record it, which names the attempt too."""
        return attempt_slot(self.slot, self.attempt)

    @property
    def how_it_ended(self) -> str:
        """The fate as the end of a sentence."""
        took = ""
        if self.begun_at is not None and self.ended_at is not None:
            # A take-over may come a day after the node died.
            at_most = "at most " if self.reason.startswith(_LEASE_OF) else ""
            took = f" after {at_most}{max(0, self.ended_at - self.begun_at)} s"
        match self.fate:
            case Fate.RUNNING:
                return "is running"
            case Fate.ENDED:
                return f"ended with {self.exit_code}{took}"
            case Fate.CUT_OFF:
                return f"was cut off{took}{self.reason and f': {self.reason}'}"
            case Fate.PAUSED:
                return f"was paused{self.reason and f': {self.reason}'}"
            case Fate.UNKNOWN:
                return "was used; the voters no longer know how it ended"
        return f"was missed{self.reason and f': {self.reason}'}"

    @property
    def is_in_doubt(self) -> bool:
        """Whether other voters may know more about how the command ended."""
        return self.fate is Fate.UNKNOWN or (self.fate is Fate.CUT_OFF and not self.reason)

    def settled_by(self, current: Tenure) -> "SlotRun":
        """This run with the exit code that the register has for it, if the log leaves its end in doubt."""
        is_known = self.is_in_doubt and self.recorded == current.slot and current.exit_code is not None
        return self._replace(fate=Fate.ENDED, exit_code=current.exit_code) if is_known else self

    @property
    def is_good(self) -> bool:
        return self.fate in (Fate.RUNNING, Fate.PAUSED, Fate.UNKNOWN) or self.exit_code == 0

    def ended(self, reason: str, at: int) -> "SlotRun":
        """This run, after its tenure has ended for this reason."""
        if (ending := ending_of(reason)).is_complete:
            return self._replace(fate=Fate.ENDED, exit_code=ending.code, ended_at=at)
        return self._replace(fate=Fate.CUT_OFF, ended_at=at, reason=split_note(reason)[0])

    def is_of_another(self, line: str) -> bool:
        """Whether the slot is known to have been used for a cron line with other times."""
        return self.user is not None and bool(self.user.line) and not self.user.has_times_of(line)

    def data(self) -> dict[str, object]:
        """For JSON."""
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
    """Ask a quorum what became of the slots of a role, newest first. Raises the errors of a query.

    The list reaches back to the latest `count` runs for which `counts` is true, if the voters know so many.
    """
    name, outcome = session.who_is_meant(role, deadline=deadline)
    current = answered(name, outcome, session.electorate())
    if current.slot == NO_SLOT:
        return []
    runs = slot_runs(read_log(session, name, current, count, deadline=deadline, counts=counts), current)
    runs = [run.settled_by(current) for run in runs]
    return judged_by_lease(session, name, current, runs, deadline=deadline)


def read_log(
    session: Session,
    role: str,
    current: Tenure,
    count: int,
    *,
    deadline: Deadline,
    counts: Callable[[SlotRun], bool] = lambda run: True,
) -> list[HistoryEntry]:
    """The log from `current` back to the latest `count` slots, however many other tenures lie between."""
    limit = _TENURES_PER_SLOT * count
    while True:
        log = session.tenures(role, current=current, limit=limit, deadline=deadline)
        if len(log) < limit or sum(map(counts, slot_runs(log))) >= count:
            return log
        # Each read starts over, so one long read is quicker than several.
        limit = 8 * limit if 8 * limit <= _SHORT_LOG else MAX_TERM


def judged_by_lease(
    session: Session, role: str, current: Tenure, runs: Sequence[SlotRun], *, deadline: Deadline
) -> list[SlotRun]:
    """These runs, with the command of the `current` tenure cut off if its lease is over. Raises NoQuorum."""
    if not runs or runs[0].fate is not Fate.RUNNING or runs[0].term != current.term:
        return list(runs)
    if own_voter.running_lease(session, role):
        return list(runs)  # this spares the other voters a query for each healthy command
    leases = session.leases(role, deadline=deadline)
    # A run records its lease before it uses its slot. But a change of the electorate drops the leases' names.
    is_dropped = current.is_leased and not any(lease.left_s or lease.older_s for lease in leases)
    if not is_dropped and not lease_is_over(current, leases):
        return list(runs)
    if session.tenure_of(role, deadline=deadline) != current:
        return list(runs)  # the command may have ended well since the log was read
    return [runs[0]._replace(fate=Fate.CUT_OFF, reason=f"{_LEASE_OF}{current.holder} is over"), *runs[1:]]


def slot_runs(entries: Sequence[HistoryEntry], current: Tenure | None = None) -> list[SlotRun]:
    """The commands that these tenures started for slots. Tenures and commands are listed newest first.

    The `current` tenure knows the latest slot even if the log does not reach back to it.
    """
    runs = []
    for index, entry in enumerate(entries):
        if not entry.slot:
            continue
        user, (slot, attempt) = split_note(entry.reason)[1], split_attempt(entry.slot)
        run = SlotRun(slot, Fate.RUNNING, entry.holder, entry.term, entry.at, user=user, attempt=attempt)
        if index:
            after = entries[index - 1]
            if after.term > entry.term + 1 + after.skips_a_term:
                run = run._replace(fate=Fate.UNKNOWN)
            elif ending_of(after.reason).cause is Cause.NOT_STARTED:
                continue
            else:
                run = run.ended(after.reason, after.at)
        runs.append(run)
    if current is not None and is_after(current.slot, runs[0].recorded if runs else NO_SLOT):
        runs.insert(0, _unlogged(current))
    return runs


def _unlogged(current: Tenure) -> SlotRun:
    """The latest slot of a role whose log lacks that slot. A cron time stands in for the start."""
    slot, attempt = split_attempt(current.slot)
    run = SlotRun(slot, Fate.UNKNOWN, begun_at=slot_time(slot), attempt=attempt)
    if current.is_vacant or current.slot == current.after_slot:
        return run
    return run._replace(fate=Fate.RUNNING, node=current.holder, term=current.term)


def slot_time(slot: str) -> int | None:
    """The time of a cron line's slot, in seconds since 1970; None for other slots."""
    with suppress(ValueError):
        return int(time_of(slot).timestamp())
    return None


def age_s(slot: str) -> float:
    """How long ago the time of a cron line's slot was, by this node's clock."""
    return time() - time_of(slot).timestamp()


def is_too_old(job: Job) -> bool:
    return job.is_cron_slot and job.start_within_s < inf and age_s(job.plain_slot) >= job.start_within_s


def too_old(job: Job) -> SlotTaken:
    return SlotTaken(
        f"nothing was started for the slot {job.plain_slot} of {job.role}: its time was "
        f"{age_s(job.plain_slot):.0f} s ago, and --start-within is {job.start_within_s:.10g} s",
        is_news=True,
        hint="to run it all the same, type the line once by hand, with --rerun",
    )


def why_lost(runs: Sequence[SlotRun], slot: str) -> str:
    """Why a slot that can no longer be used has no finished command; "" if it has one, or may get one."""
    run = next((run for run in runs if run.slot == slot), None)
    if run is not None:
        return f"its command {run.how_it_ended}" if run.fate is Fate.CUT_OFF else ""
    reaches_back = bool(runs) and is_after(slot, runs[-1].slot)
    later = [run.slot for run in runs if is_after(run.slot, slot)]
    return f"the command for {later[-1]} began first" if reaches_back and later else ""


def known_as_done(session: Session, job: Job) -> SlotTaken | None:
    """The error for a slot whose command has ended, if this node's own ledger proves that; otherwise None.

    Every later tenure keeps the slot of a chosen vacancy, so no quorum is needed. A tenure with a holder may
    still free its slot.
    """
    if not job.slot or job.attempt > 1:
        return None
    vacancy = own_voter.confirmed(session, job.role)
    if not vacancy.is_vacant or vacancy.slot != job.slot:
        return None
    runs = _known_runs(session, job, vacancy)
    return (_error_of(runs, job, session.node) or slot_taken(job.role, vacancy)) if runs else None


def refusal(session: Session, job: Job) -> SlotTaken | None:
    """Ask a quorum whether the job's slot is used or paused, and return the error. Raises PolityError."""
    current = session.tenure_of(job.role, deadline=Deadline(job.query_timeout_s))
    if not current.has_had(job.slot):
        return slot_paused(job) if job.is_skipped_in(current) else None
    return not_run(session, job, current) or slot_taken(job.role, current)


def not_run(session: Session, job: Job, current: Tenure | None = None) -> SlotTaken | None:
    """The error for a used slot in which the job's command did not run, or may not have; otherwise None.

    `current` is the role's tenure, if a quorum has just named it.
    """
    if job.attempt > 1:
        return None  # `retries.py` finds out
    deadline = Deadline(QUERY_TIMEOUT_S)

    def counts(run: SlotRun) -> bool:
        return not is_after(run.slot, job.slot)

    try:
        if current is None:
            runs = read_runs(session, job.role, 1, deadline=deadline, counts=counts)
        else:
            runs = _known_runs(session, job, current) or slot_runs(
                read_log(session, job.role, current, 1, deadline=deadline, counts=counts), current
            )
            runs = judged_by_lease(session, job.role, current, runs, deadline=deadline)
    except (NoQuorum, SerfError):
        runs = [] if current is None else slot_runs([], current)
    return _error_of(runs, job, session.node)


def _known_runs(session: Session, job: Job, current: Tenure) -> list[SlotRun]:
    """The run of the job's slot, if this node's ledger knows all about it up to the `current` tenure."""
    with suppress(NoQuorum, NotFounded):
        if has_voting_ledger(session, Deadline(QUERY_TIMEOUT_S)):
            log = merged([own_voter.history(session, job.role, -1)])[:2]
            if log and log[0].term == current.term and current.slot == job.slot:
                fate = Fate.ENDED if current.is_vacant else Fate.RUNNING
                return [
                    run for run in slot_runs(log) if run.user and (run.slot, run.fate) == (job.slot, fate)
                ]
    return []


def _error_of(runs: Sequence[SlotRun], job: Job, node: str) -> SlotTaken | None:
    role, slot = job.role, job.slot
    if not runs or is_after(slot, runs[0].slot):
        return None
    run = next((run for run in runs if run.slot == slot), None)
    # With retries, an attempt that was cut off is not the last word.
    why = "" if run is not None and job.retries else why_lost(runs, slot)
    if run is not None and not why and _is_another_job(run, job, node):
        return SlotTaken(
            f"nothing was started: the slot {slot} of {role} was used on {run.node} for another command"
            + (f", by {run.user}" if run.user and run.user.line else ""),
            is_news=True,
            hint=SHARED_ROLE_HINT,
        )
    if why:
        dashes = "" if role.startswith("-") else " --"  # such a name brings its own
        return SlotTaken(
            f"the slot {slot} of {role} is lost: {why}",
            is_news=True,
            hint=f"to run it all the same: `polity run {shell_word(role) + dashes} ...`"
            if runs[0].slot != slot
            else "to run it again, type the line once by hand, with --rerun",
        )
    if run is None and job.is_cron_slot:
        return SlotTaken(
            f"nothing was started for the slot {slot} of {role}: the later slot {runs[0].slot} is used, and "
            "the voters know of no command for this one",
            is_news=True,
            hint="if the line is new, its next time will run. Else compare the clocks and time zones of the "
            "nodes",
        )
    # A node that starts late on purpose finds that another node has run the command. A node that finds its
    # own command of hours ago is started at times that --slot does not name.
    hours = (time() - (slot_time(slot) or time())) / 3600
    may_follow = job.retries and run is not None and run.exit_code != 0
    if hours >= _LONG_H and (run is None or run.node == node) and not may_follow:
        return SlotTaken(
            f"nothing was started for {role}: the latest time of its cron line was {hours:.0f} h ago",
            is_news=True,
            hint=f"{slot} is done. If the job is due now, --slot and cron differ in times or time zone",
        )
    return None


def _is_another_job(run: SlotRun, job: Job, node: str) -> bool:
    """Whether another job has used the slot.

    The same line may give each node another command, as with `$(hostname)`. So where the times are the same,
    only the node that ran the command can tell. With the same crontab on all nodes, that node has both lines.
    """
    if run.user is None or run.user.command == user_of(job).command:
        return False
    return run.node == node or not run.user.has_times_of(job.line)


def due_slots(line: str, count: int, now_s: float | None = None) -> list[str]:
    """The latest slots of a cron line for which a command must have started by now. Raises BadInput."""
    now_s = time() if now_s is None else now_s
    before_s = now_s - MAY_TAKE_S
    # A line has at most one slot a minute.
    slots = latest_slots(line, count + MAY_TAKE_S // 60, datetime.fromtimestamp(now_s, cron_zone()))
    return [slot for slot in slots if time_of(slot).timestamp() < before_s][:count]


def with_missed(runs: Sequence[SlotRun], due: Sequence[str], line: str | None = None) -> list[SlotRun]:
    """These runs, plus a missed run for each `due` slot that has no run, newest first.

    Slots before the oldest run are left out, because the voters may have forgotten their commands. With
    the cron `line` of the due slots, so are the runs of other lines, whose success must not hide a failure.
    """
    by_slot = {run.slot: run for run in runs}
    oldest = runs[-1].slot if runs else NO_SLOT
    found = [run for run in runs if line is None or not run.is_of_another(line)]
    for slot in due:
        run = by_slot.get(slot)
        if run is None and is_after(slot, oldest):
            found.append(SlotRun(slot, Fate.MISSED))
        elif run is not None and run not in found:
            found.append(SlotRun(slot, Fate.MISSED, reason=f"{run.user} used the slot"))
    return sorted(found, key=lambda run: order_of(run.recorded), reverse=True)


def pause_of(slot: str, log: Sequence[HistoryEntry]) -> HistoryEntry | None:
    """The pause in a log, newest first, that kept the command of a cron line's slot from starting."""
    at_s = time_of(slot).timestamp()
    ends_s = [inf, *(entry.at for entry in log)]
    pauses = (it for it, end_s in zip(log, ends_s, strict=False) if it.holder == PAUSED and at_s <= end_s)
    return next((pause for pause in pauses if pause.at < at_s + _STARTS_S), None)


def with_pauses(runs: Sequence[SlotRun], log: Sequence[HistoryEntry]) -> list[SlotRun]:
    """These runs, in which a slot that was missed during a pause counts as paused."""
    return [
        run._replace(fate=Fate.PAUSED, reason=pause.reason)
        if run.fate is Fate.MISSED and not run.reason and (pause := pause_of(run.slot, log))
        else run
        for run in runs
    ]

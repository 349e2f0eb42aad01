"""Turns a series of status snapshots into incidents. The caller supplies the time.

- A problem becomes an incident once it has lasted long enough (`_delay_s`).
- An incident ends once its problem has been absent long enough, unless missing information could be hiding it
  (`all_clear.py`).
- A failover is an incident that ends as soon as it begins.

The durations are kept only in memory, so a new sender starts the delay for warnings again.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from math import inf
from typing import NamedTuple

from polity_cli.core.consensus.endings import LEFT_HELD
from polity_cli.monitoring.notify.all_clear import may_be_hidden, outcome_of
from polity_cli.monitoring.notify.journal import DeliveryStage, Incident, IncidentKind, Journal
from polity_cli.monitoring.notify.snapshot import Moment, Retries, StatusSnapshot, find_row, is_unsettled
from polity_cli.monitoring.notify.subjects import is_failed_job, subject_of, subject_of_take_overs
from polity_cli.monitoring.notify.takeovers import Failover
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.work import Level, Problem, ScheduledJob, Work
from polity_cli.roles.run.reasons import WHY_LEFT_HELD
from polity_cli.roles.run.slots.cron import time_of
from polity_cli.roles.run.slots.runs import MAY_TAKE_S, SlotOutcome
from polity_cli.system.clock import backoff_s
from polity_cli.system.shell import shell_word

_CONFIRM_S = 3.0
"""A snapshot may be taken during a switchover, so an error and its absence must each last this long."""
_RESTART_S = 60.0
"""How long the status may be unreadable before that is reported.

It is enough for Serf to restart, and for a node that has booted to find the other nodes.
"""
_GAP_S = 30.0
"""If an error recurs within this time its durations add up, so that rapid flapping is still reported."""
_RECURRENCE_S = 1.0
"""The duration counted for each recurrence, because it is unknown how long the error has been back."""
_RETRY_S = 30.0
"""The time allowed, beyond --retry-delay, to elect a node for the retry. The failed node defers to others."""
_FLAPPING_S = 3600
"""The window in which recurrences are counted.

A problem that returns within an hour is likely to return again.
"""
_STABLE_S = 300.0, 1800.0
"""The backoff range for how long a recurring problem must be absent before it counts as resolved.

The first value covers a few runs of a frequent job.
"""
_RECENT_S = 900
"""The maximum age of a failover that is reported.

This gives a service time to start, but skips old failovers, for example when [notify] has just been set up.
"""
_MAX_FAILOVERS = 3
"""How many failovers of a seat are reported within `_FLAPPING_S`. The `flapping` warning covers the rest."""
_ERRORS_OF_ONE_NODE = (
    ProblemKind.DATA_UNWRITABLE,
    ProblemKind.STRAY,
    ProblemKind.SUSPENDED,
    ProblemKind.UNGUARDED,
    ProblemKind.WITHOUT_MOUNT,
    ProblemKind.DOUBLE_MOUNT,
)
"""These errors concern one node, and persist even if the role runs correctly elsewhere."""


class _PendingProblem(NamedTuple):
    """A problem that has not lasted long enough yet."""

    first_at: int
    seen_s: float
    lasted_s: float = 0.0


class Tracker:
    """Times how long problems last. Any state that must survive a node failure is in the journal."""

    def __init__(self, warn_after_s: float) -> None:
        self.has_had_quorum = False
        self._warn_after_s = warn_after_s
        self._pending: dict[str, _PendingProblem] = {}
        self._previous: Collection[str] = ()
        """The subjects of the problems in the previous snapshot."""
        self._gone_since: dict[str, Moment] = {}
        """Maps the ID of each open incident whose problem has disappeared to when it disappeared."""

    def interrupt(self) -> None:
        """Note that the node is not reading the status, so this time counts as neither present nor absent."""
        self._previous = ()
        self._gone_since = {}

    def changes(
        self, journal: Journal, snapshot: StatusSnapshot, now: Moment, blind: Collection[str]
    ) -> list[Incident]:
        """Return the incidents that begin or end. `blind` lists the voters that cannot read the status."""
        present = {subject_of(problem): problem for problem in reversed(snapshot.problems)}  # the first wins
        self._update_durations(present, now, is_known=snapshot.work is not None)
        begun = list(self._begun(journal, snapshot, present, now))
        work = snapshot.work
        if work is None:
            self._gone_since = {}
            return begun
        self.has_had_quorum = True
        absent = [incident for incident in journal.open if incident.subject not in present]
        gone = [incident for incident in absent if not may_be_hidden(incident, work, snapshot.reports, blind)]
        self._gone_since = {incident.id: self._gone_since.get(incident.id, now) for incident in gone}
        ended = self._ended(journal, work, gone, now)
        return [*begun, *ended, *self._failover_incidents(journal, work, snapshot.take_overs, now)]

    def _update_durations(self, present: Collection[str], now: Moment, *, is_known: bool) -> None:
        """Add the time since the previous snapshot to each `present` subject."""
        self._pending = {
            subject: pending
            for subject, pending in self._pending.items()
            if self._stays_pending(subject, now, may_be_present=subject in present or not is_known)
        }
        for subject in present:
            pending = self._pending.get(subject, _PendingProblem(now.at, now.s))
            more_s = now.s - pending.seen_s
            if subject not in self._previous:
                more_s = min(more_s, _RECURRENCE_S)
            self._pending[subject] = _PendingProblem(pending.first_at, now.s, pending.lasted_s + more_s)
        self._previous = set(present)

    def _stays_pending(self, subject: str, now: Moment, *, may_be_present: bool) -> bool:
        if subject not in self._previous and now.s - self._pending[subject].seen_s > _GAP_S:
            return False
        # In a rolling reboot each node causes the same warnings again, so their durations must not add up.
        return may_be_present or subject.startswith(Level.ERROR)

    def _begun(
        self, journal: Journal, snapshot: StatusSnapshot, present: Mapping[str, Problem], now: Moment
    ) -> Iterator[Incident]:
        known = {incident.subject for incident in journal.open}
        for subject, problem in present.items():
            pending = self._pending[subject]
            if subject in known:
                del self._pending[subject]
            elif pending.lasted_s >= self._delay_s(problem, snapshot):
                yield Incident(
                    id=f"{subject} {now.at}",
                    subject=subject,
                    level=str(problem.level),
                    kind=str(problem.kind),
                    role=problem.role or "",
                    node=problem.node or "",
                    text=problem.text,
                    hint=problem.hint,
                    needs_report=_is_from_report(problem, snapshot.reports),
                    began_at=pending.first_at,
                )

    def _delay_s(self, problem: Problem, snapshot: StatusSnapshot) -> float:
        """Return how long a problem must last to be an incident."""
        if snapshot.work is None:
            has_lost_quorum = problem.kind == IncidentKind.NO_QUORUM and self.has_had_quorum
            return _CONFIRM_S if has_lost_quorum else _RESTART_S
        if problem.level is Level.WARNING:
            return self._warn_after_s
        if problem.kind == ProblemKind.MISSED and problem.role in snapshot.catching_up:
            return MAY_TAKE_S  # not forever, because the node's timer may be broken
        if problem.kind == ProblemKind.LEASE_EXPIRED:
            # An ordinary failover comes with the next election, which is due within a lease.
            return _CONFIRM_S + snapshot.leases_s.get(problem.role or "", 0)
        if is_failed_job(problem.kind):
            job = find_row(snapshot.work, problem.role)
            if isinstance(job, ScheduledJob) and job.role in snapshot.retries:
                return _delay_for_retries_s(job, snapshot.retries[job.role])
        return _CONFIRM_S

    def _ended(self, journal: Journal, work: Work, gone: list[Incident], now: Moment) -> Iterator[Incident]:
        for incident in gone:
            since = self._gone_since[incident.id]
            if now.s - since.s >= _stable_s(incident, journal):
                yield incident._replace(ended_at=max(1, since.at), outcome=outcome_of(incident, work))

    def _failover_incidents(
        self, journal: Journal, work: Work, take_overs: Collection[Failover], now: Moment
    ) -> Iterator[Incident]:
        """Yield an incident for each new failover, once its service is up."""
        known = {incident.id for incident in journal}
        counts = Counter(old.subject for old in journal if abs(now.at - old.ended_at) < _FLAPPING_S)
        for failover in take_overs:
            if abs(now.at - failover.at) > _RECENT_S:
                continue
            incident = _incident_of(failover, now)
            if incident.id in known or is_unsettled(work, failover.role):
                continue
            counts[incident.subject] += 1
            if counts[incident.subject] == _MAX_FAILOVERS:
                hint = "Further failovers will not be reported while the role keeps moving this often"
                incident = incident._replace(hint=f"{incident.hint}. {hint}")
            if self._ends_an_error(failover, journal) or counts[incident.subject] > _MAX_FAILOVERS:
                incident = incident._replace(told=DeliveryStage.ALL)
            yield incident

    def _ends_an_error(self, failover: Failover, journal: Journal) -> bool:
        """Return whether the all-clear for an open error will already report where the service runs now."""
        for incident in journal.open:
            if incident.role == failover.role and incident.level == Level.ERROR:
                gone_since = self._gone_since.get(incident.id)
                if gone_since is None or failover.at <= gone_since.at:
                    return True
        return False


def _is_from_report(problem: Problem, reports: Mapping[str, bool]) -> bool:
    """Return whether the problem comes from a node's report, and would disappear if the report did."""
    is_of_node = problem.level is Level.WARNING or problem.kind in _ERRORS_OF_ONE_NODE or not problem.role
    return is_of_node and reports.get(problem.node or "", False)


def _delay_for_retries_s(job: ScheduledJob, retries: Retries) -> float:
    """Return how long to wait for a failed job's retries to succeed, counted from its first failure."""
    last = job.last
    if last is None:
        return _CONFIRM_S
    if last.fate is SlotOutcome.RUNNING and last.attempt > 1:
        return inf  # an attempt that hangs becomes the problem `overrun`
    if last.attempt > retries.most:
        return _CONFIRM_S
    ended_at = last.ended_at or 0
    if job.next and ended_at + retries.delay_s >= time_of(job.next).timestamp():
        return _CONFIRM_S  # the next slot comes before the retry
    took_s = max(0, ended_at - (last.begun_at or 0))
    return last.attempt * (retries.delay_s + _RETRY_S) + (last.attempt - 1) * took_s


def _stable_s(incident: Incident, journal: Journal) -> float:
    """Return how long a problem must be absent to count as resolved. This grows with each recurrence."""
    earlier_ends = {old.ended_at for old in journal if old.subject == incident.subject}
    recurrences = sum(0 <= incident.began_at - ended_at < _FLAPPING_S for ended_at in earlier_ends)
    if recurrences == 0:
        return _CONFIRM_S
    return backoff_s(recurrences, *_STABLE_S)


def _incident_of(failover: Failover, now: Moment) -> Incident:
    if failover.holder != failover.previous:
        kind = IncidentKind.TAKE_OVER
        text = f"{failover.seat} failed over from {failover.previous} to {failover.holder}: {failover.reason}"
    else:
        kind = IncidentKind.OUTAGE
        why = WHY_LEFT_HELD if failover.reason == LEFT_HELD else failover.reason
        text = f"{failover.seat} was down, and is back on {failover.holder}: {why}"
    subject = subject_of_take_overs(failover.seat)
    return Incident(
        id=f"{subject} {failover.term}",
        subject=subject,
        kind=str(kind),
        role=failover.role,
        node=failover.holder,
        text=text,
        hint=f"`polity log {shell_word(failover.seat)}` shows the history",
        began_at=failover.at,
        ended_at=max(1, now.at),
    )

"""Decides when an incident begins and ends, from one look at the status after another. It has no clock."""

import hashlib
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from math import inf
from typing import NamedTuple

from polity_cli.consensus.shell import shell_word
from polity_cli.notify.journal import ALL, NOTHING, OUTAGE, TAKE_OVER, Incident, Journal
from polity_cli.notify.takeovers import TakeOver
from polity_cli.run.reasons import LEFT_HELD
from polity_cli.run.slots.cron import time_of
from polity_cli.run.slots.runs import MAY_TAKE_S, Fate
from polity_cli.status.work import Level, Problem, ScheduledJob, Service, Work
from polity_cli.system.clock import backoff_s

NO_QUORUM, NO_STATUS = "no_quorum", "no_status"
"""The kinds of problem of a node that cannot read the status."""

_CONFIRM_S = 3.0
"""One look may fall into a hand-over, so an error and its end must each last this long."""
_RESTART_S = 60.0
"""Enough for Serf to restart, and for a node that has booted to find the other nodes."""
_GAP_S = 30.0
"""An error that returns within this time adds up, so that a quick flicker cannot stay untold."""
_RETRY_S = 30.0
"""Beyond --retry-delay: the election of the next attempt, in which the failed node lets others go first."""
_FLAPPING_S = 3600
"""A problem that returns within an hour is likely to return again."""
_CALM_S = 300.0, 1800.0
"""How long a problem that has returned must stay away: at first a few runs of a frequent job, then longer."""
_RECENT_S = 900
"""Leaves a service time to start. An older take-over is no news, as when [notify] has just been set up."""
_MOST_TAKE_OVERS = 3
_SAME_AS = {"idle": "down", "crashing": "down", "slow_start": "down", "cut_off": "failed"}
"""One outage goes back and forth between these kinds, and from node to node."""


class Retries(NamedTuple):
    """The options --retries and --retry-delay of a job."""

    most: int
    delay_s: float


class Sight(NamedTuple):
    """One look. Without `work` the status is unknown, and `obstacle` says why if that is a problem.

    `reports` says for each node whether it has given a report. `retries` is by job. `voters` is the number
    of enrolled voters.
    """

    work: Work | None = None
    obstacle: Problem | None = None
    take_overs: Sequence[TakeOver] = ()
    reports: Mapping[str, bool] = {}
    retries: Mapping[str, Retries] = {}
    voters: int = 0


class Moment(NamedTuple):
    """`s` is on a monotonic clock, and `at` is a Unix time."""

    s: float
    at: int


class _Suspect(NamedTuple):
    """A problem that has not lasted long enough yet."""

    first_at: int
    seen_s: float
    lasted_s: float = 0.0


class Tracker:
    """Keeps only timers. All that must outlast a node is in the journal."""

    def __init__(self, warn_after_s: float) -> None:
        self._warn_after_s = warn_after_s
        self._suspects: dict[str, _Suspect] = {}
        self._previous: Collection[str] = ()
        self._gone_since: dict[str, Moment] = {}
        self.has_had_quorum = False

    def interrupt(self) -> None:
        """Call this while the node does not look. What it has not seen counts neither way."""
        self._previous, self._gone_since = (), {}

    def changes(self, journal: Journal, sight: Sight, now: Moment, blind: Collection[str]) -> list[Incident]:
        """The incidents that begin or end. The `blind` nodes say that they cannot read the status."""
        problems = sight.work.problems if sight.work else [sight.obstacle] if sight.obstacle else []
        present = {_subject(it): it for it in reversed(problems)}
        self._time(present, now, is_known=sight.work is not None)
        begun = list(self._begun(journal, sight, present, now))
        if sight.work is None:
            self._gone_since = {}
            return begun
        self.has_had_quorum = True
        absent = [it for it in journal.open if it.subject not in present]
        gone = [it for it in absent if not _may_be_hidden(it, sight.work, sight.reports, blind)]
        return [
            *begun,
            *self._ended(journal, sight.work, gone, now),
            *_moves(journal, sight, now, self._gone_since),
        ]

    def _time(self, present: Mapping[str, Problem], now: Moment, *, is_known: bool) -> None:
        # Each node of a rolling reboot causes the same warnings anew, so warnings must not add up.
        self._suspects = {
            subject: it
            for subject, it in self._suspects.items()
            if subject in self._previous or now.s - it.seen_s <= _GAP_S
            if subject in present or subject.startswith(Level.ERROR) or not is_known
        }
        for subject in present:
            old = self._suspects.get(subject, _Suspect(now.at, now.s))
            more_s = now.s - old.seen_s if subject in self._previous else min(now.s - old.seen_s, 1.0)
            self._suspects[subject] = _Suspect(old.first_at, now.s, old.lasted_s + more_s)
        self._previous = present.keys()

    def _begun(
        self, journal: Journal, sight: Sight, present: Mapping[str, Problem], now: Moment
    ) -> Iterator[Incident]:
        known = {it.subject for it in journal.open}
        for subject, problem in present.items():
            suspect, node = self._suspects[subject], problem.node or ""
            if subject in known:
                del self._suspects[subject]
            elif suspect.lasted_s >= self._patience_s(problem, sight):
                is_of_node = problem.level is Level.WARNING or problem.kind == "stray" or not problem.role
                yield Incident(
                    id=f"{subject} {now.at}",
                    subject=subject,
                    level=str(problem.level),
                    kind=problem.kind,
                    role=problem.role or "",
                    node=node,
                    text=problem.text,
                    hint=problem.hint,
                    needs_report=is_of_node and sight.reports.get(node, False),
                    began_at=suspect.first_at,
                )

    def _patience_s(self, problem: Problem, sight: Sight) -> float:
        """How long a problem must last to be an incident."""
        if sight.work is None:
            return _CONFIRM_S if problem.kind == NO_QUORUM and self.has_had_quorum else _RESTART_S
        if problem.level is Level.WARNING:
            return self._warn_after_s
        job, retries = _row(sight.work, problem.role), sight.retries.get(problem.role or "")
        if _is_failed_job(problem.kind) and isinstance(job, ScheduledJob) and (last := job.last) and retries:
            if last.fate is Fate.RUNNING and last.attempt > 1:
                return inf  # an attempt that hangs becomes the problem `overrun`
            fits = not job.next or (last.ended_at or 0) + retries.delay_s < time_of(job.next).timestamp()
            if last.attempt <= retries.most and fits:  # but the retry may never come
                took_s = max(0, (last.ended_at or 0) - (last.begun_at or 0))
                return last.attempt * (retries.delay_s + _RETRY_S) + (last.attempt - 1) * took_s
        return _CONFIRM_S

    def _ended(self, journal: Journal, work: Work, gone: list[Incident], now: Moment) -> Iterator[Incident]:
        self._gone_since = {it.id: self._gone_since.get(it.id, now) for it in gone}
        for incident in gone:
            same = (it for it in journal if it.subject == incident.subject)
            returns = len({it.ended_at for it in same if 0 <= incident.began_at - it.ended_at < _FLAPPING_S})
            since = self._gone_since[incident.id]
            if now.s - since.s >= (backoff_s(returns, *_CALM_S) if returns else _CONFIRM_S):
                yield incident._replace(ended_at=max(1, since.at), outcome=_outcome(incident, work))


def _is_failed_job(kind: str) -> bool:
    return _SAME_AS.get(kind, kind) == "failed"


def _subject(problem: Problem) -> str:
    kind = _SAME_AS.get(problem.kind, problem.kind)
    node = None if kind in (*_SAME_AS.values(), NO_QUORUM) else problem.node
    return f"{problem.level} {kind} {_short(problem.role, node)}"


def _short(*names: str | None) -> str:
    return hashlib.sha256(ascii(names).encode()).hexdigest()[:16]


def _row(work: Work, role: str | None) -> Service | ScheduledJob | None:
    rows: list[Service | ScheduledJob] = [*work.services, *work.jobs, *work.held]
    return next((it for it in rows if it.role == role), None)


def _is_unsettled(work: Work, role: str) -> bool:
    row = _row(work, role)
    has_error = any(it.role == role and it.level is Level.ERROR for it in work.problems)
    return has_error or (row is not None and row.state == "starting")


def _may_be_hidden(
    incident: Incident, work: Work, reports: Mapping[str, bool], blind: Collection[str]
) -> bool:
    """Whether the status would not show this problem now, even if it were still there."""
    if incident.kind in (NO_QUORUM, NO_STATUS):
        return incident.node in blind
    if incident.needs_report and reports.get(incident.node) is False:
        return True
    row = _row(work, incident.role)
    if incident.kind == "missed" and row is None:  # a job that never ran is known only by reports
        return not all(reports.values())
    if incident.kind == "missed" and isinstance(row, ScheduledJob) and row.state != "paused":
        begun_at = row.last.begun_at if row.last else 0
        if begun_at is not None and begun_at < incident.began_at - MAY_TAKE_S:
            return True  # a new schedule hides the missed slot, but the job has not run yet
    is_in_doubt = _is_failed_job(incident.kind) and row is not None and row.state == "unknown"
    return is_in_doubt or _is_unsettled(work, incident.role)


def _outcome(incident: Incident, work: Work) -> str:
    """How the work stands after an error. A pause or `polity forget` ends a problem too."""
    role = incident.role
    if incident.kind in (NO_QUORUM, NO_STATUS):
        return f"a quorum answers. {work.headline}"
    if not role or incident.level != Level.ERROR:
        return ""
    match row := _row(work, role):
        case None:
            return f"{role} is no longer a service or a job"
        case ScheduledJob(state="done", last=last) if last and last.node:
            return f"{role} has succeeded on {last.node}"
        case Service(holders=holders) if holders:
            return f"{role} is {row.state} on {', '.join(holders)}"
    return f"{role} is {row.state}"


def _described(move: TakeOver) -> str:
    if move.holder != move.previous:
        return f"{move.holder} has taken {move.seat} over from {move.previous}: {move.reason}"
    why = "the machine went down, or polity was killed there" if move.reason == LEFT_HELD else move.reason
    return f"{move.seat} was down, and is back on {move.holder}: {why}"


def _moves(
    journal: Journal, sight: Sight, now: Moment, gone_since: Mapping[str, Moment]
) -> Iterator[Incident]:
    known = {it.id for it in journal}
    recent = Counter(it.subject for it in journal if abs(now.at - it.ended_at) < _FLAPPING_S)
    for move in sight.take_overs:
        subject = f"{TAKE_OVER} {_short(move.seat)}"
        if (name := f"{subject} {move.term}") in known or abs(now.at - move.at) > _RECENT_S:
            continue
        if sight.work is None or _is_unsettled(sight.work, move.role):
            continue
        # The all-clear of an outage says where the service runs now.
        errors = [it for it in journal.open if it.role == move.role and it.level == Level.ERROR]
        is_outage = any(it.id not in gone_since or move.at <= gone_since[it.id].at for it in errors)
        recent[subject] += 1
        hint = f"`polity log {shell_word(move.seat)}` has the history"
        if recent[subject] == _MOST_TAKE_OVERS:
            hint += ". While the role keeps moving this often, its take-overs are not reported"
        yield Incident(
            id=name,
            subject=subject,
            kind=OUTAGE if move.holder == move.previous else TAKE_OVER,
            role=move.role,
            node=move.holder,
            text=_described(move),
            hint=hint,
            began_at=move.at,
            ended_at=max(1, now.at),
            told=ALL if is_outage or recent[subject] > _MOST_TAKE_OVERS else NOTHING,
        )

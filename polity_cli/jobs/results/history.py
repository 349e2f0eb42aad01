"""Collects the history of jobs from the agents of all nodes. This needs no quorum.

The agents send their files as they are, and this process parses them, one job at a time.
"""

from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from functools import cache
from itertools import pairwise
from math import inf
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.questions import Body
from polity_cli.core.wire.report import Origin, WorkReport
from polity_cli.errors import BadInput, PolityError
from polity_cli.jobs.results import history_timeline
from polity_cli.jobs.results.history_files import HISTORY_TOPIC, day_of, lines_in, page
from polity_cli.jobs.results.history_records import AttemptRecord, RunState, ScheduleRecord, record_in
from polity_cli.jobs.results.history_timeline import HistoryLine
from polity_cli.jobs.schedulers.choice import stored_jobs
from polity_cli.jobs.schedulers.names import name_of
from polity_cli.roles.run.slots.attempts import split_attempt
from polity_cli.roles.run.slots.cron import slots_between, zone_named
from polity_cli.roles.run.slots.runs import missed_after_s, slot_time
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, time
from polity_cli.system.waits import waiting_for

_DOWN = "is down"
_SILENT = "does not answer, or its `polity agent` is too old to keep records"


class JobRecords(NamedTuple):
    """What the nodes know about a job. `periods` has each schedule with the Unix time at which it ended."""

    role: str
    attempts: list[AttemptRecord]
    periods: list[tuple[ScheduleRecord, float]]
    start_within_s: float


class History:
    """The records since a Unix time, of the job `role` or else of all jobs, from `nodes` or else all.

    Raises SerfError.
    """

    def __init__(
        self,
        session: Session,
        settings: Settings,
        role: str | None,
        since_at: float,
        nodes: Container[str] | None = None,
    ) -> None:
        self.missing: dict[str, str] = {}
        """The nodes whose records may be missing, each with the cause as a verb phrase."""
        self._session = session
        self._role = role
        self._since_at = since_at
        self._now_at = time()
        self._files = defaultdict[str, list[tuple[str, bytes]]](list)
        self._current = defaultdict[str, dict[str, WorkReport]](dict)
        """The jobs that the nodes have now, by the name of their files and by node."""
        self._slots_of = cache(self._find_slots)
        self._has_quorum = True
        self._collect(settings, {"since": day_of(since_at), "name": name_of(role) if role else ""}, nodes)

    @property
    def has_jobs(self) -> bool:
        return bool(self._files or self._current)

    @waiting_for("the records of the nodes")
    def _collect(self, settings: Settings, question: Body, nodes: Container[str] | None) -> None:
        session = self._session
        with_agent = {node for node in session.agent_nodes() if nodes is None or node in nodes}
        members = [node for node in session.members() if node.name in with_agent]
        answered = self._ask([node.name for node in members if node.status == MemberStatus.ALIVE], question)
        work = {node: report.work for node, report in read_reports(session, answered).items()}
        for member in sorted(members):
            if member.name not in work and not member.is_retired:
                self.missing[member.name] = _SILENT if member.status == MemberStatus.ALIVE else _DOWN
        if session.node not in work:
            work[session.node] = tuple(
                WorkReport(job.role, origin=Origin.TIMER, line=job.schedule.line, zone=job.schedule.zone)
                for _, job in stored_jobs()
                if job.belongs_to(settings)
            )
            with suppress(OSError):
                after = self._take(session.node, page(settings, question))
                while after:
                    after = self._take(session.node, page(settings, question | {"after": after}))
        for node, reports in work.items():
            for report in reports:
                name = name_of(report.role)
                if report.origin == Origin.TIMER and question["name"] in ("", name):
                    self._current[name][node] = report

    def _ask(self, nodes: Sequence[str], question: Body) -> list[str]:
        """Fetch the pages of these nodes, and return the nodes that have sent all of theirs."""
        finished = []
        pending = {"": list(nodes)}
        while pending and not self._session.stop.is_set():
            after = min(pending)
            deadline = Deadline(QUERY_TIMEOUT_S)
            body = question | {"after": after}
            for node, answer in self._session.ask_agents(pending.pop(after), HISTORY_TOPIC, body, deadline):
                following = self._take(node, answer)
                if following == "":
                    finished.append(node)
                elif following is not None and following > after:
                    pending.setdefault(following, []).append(node)
        return finished

    def _take(self, node: str, answer: Body) -> str | None:
        """Keep a page. Return where the next one starts, "" after the last, or None if it is damaged."""
        match answer:
            case {"files": list(files), "after": str(after)}:
                for entry in files:
                    match entry:
                        case [str(name), bytes(content)]:
                            self._files[name].append((node, content))
                return after
        return None

    def jobs(self) -> Iterator[JobRecords]:
        for name, files in sorted(self._files.items()):
            runs = []
            schedules = defaultdict[str, list[ScheduleRecord]](list)
            for node, content in files:
                for line in lines_in(content):
                    record = record_in(line, node)
                    if isinstance(record, AttemptRecord):
                        runs.append(record)
                    elif record is not None:
                        schedules[node].append(record)
            current = self._current.get(name, {})
            yield JobRecords(
                self._role or next((records[0].role for records in schedules.values()), name),
                history_timeline.attempts_in(runs),
                [*_periods(records, current.get(node)) for node, records in schedules.items()],
                max((job.start_within_s for job in current.values()), default=0),
            )

    def lines(self, *, folds: bool) -> list[HistoryLine]:
        """Return the runs, and the scheduled times without one, oldest first."""
        lines = []
        for job in self.jobs():
            due = {
                slot: at
                for schedule, ended_at in job.periods
                for slot, at in self._slots_of(schedule.line, schedule.zone).items()
                if schedule.at < at <= ended_at
            }
            overdue_at = self._now_at - missed_after_s(job.start_within_s)
            records = self._with_voters(job.role, history_timeline.timeline(job.attempts, due, overdue_at))
            explained = history_timeline.with_overruns(records, max(due, default=""))
            lines += history_timeline.lines_of(job.role, filter(self._is_recent, explained), folds=folds)
        return sorted(lines, key=lambda line: line.first.begun_at)

    def _with_voters(self, role: str, records: list[AttemptRecord]) -> list[AttemptRecord]:
        """Ask a quorum, if there is one, about the times that no later run shows to be missed."""
        if not self._has_quorum or all(run.state is not RunState.NO_RECORD for run in records):
            return records
        try:
            (tenure,) = self._session.holders([role], deadline=Deadline(ANSWER_S)).values()
        except PolityError:
            self._has_quorum = False
            return records
        used, _ = split_attempt(tenure.slot)
        # The voters have no slot of a job that has never run, nor of one that was retired since.
        has_never_run = not used and not self.missing and not any(run.node for run in records)
        return (
            history_timeline.with_latest_slot(records, used) if slot_time(used) or has_never_run else records
        )

    def _is_recent(self, run: AttemptRecord) -> bool:
        return run.state is RunState.RUNNING or run.begun_at + (run.took_s or 0) >= self._since_at

    def _find_slots(self, line: str, zone_name: str) -> dict[str, int]:
        with suppress(BadInput):  # The schedule comes from another node.
            if zone := zone_named(zone_name):
                return slots_between(line, zone, self._since_at, self._now_at)
        return {}


def _periods(
    records: Sequence[ScheduleRecord], job: WorkReport | None
) -> Iterator[tuple[ScheduleRecord, float]]:
    """Yield a node's schedules with their ends. The last one counts only if the node still has it."""
    for record, following in pairwise(records):
        if record.line:
            yield record, following.at
    if job is not None and (job.line, job.zone) == (records[-1].line, records[-1].zone):
        yield records[-1], inf

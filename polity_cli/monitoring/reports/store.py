"""Keeps the node's status report in memory, so that a node can still report that its disk has failed.

Each service or job process sends its state to the store (`roles/run/reporter.py`), and that entry lasts as
long as its connection. After it disconnects, the store still remembers the role's definition, a failed start,
and a double mount.

Such a process is called a *run*.
"""

import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from math import inf
from typing import NamedTuple

from polity_cli.core.consensus.uses import Kind
from polity_cli.core.transport.questions import Body, Topic
from polity_cli.core.wire.report import (
    CLEAR,
    MOST_WORK,
    QUORUM_ENDS,
    REPORT,
    STEADY_S,
    NodeReport,
    Origin,
    Phase,
    ShutdownNotice,
    ShutdownStage,
    WorkReport,
    latest_kills,
)
from polity_cli.system.clock import monotonic, time
from polity_cli.system.disks import HUNG_S
from polity_cli.version import __version__

_MAX_REMEMBERED_ROLES = MOST_WORK // 2
_MAX_LOST_QUORUMS = 10
"""This limit applies per role, and covers the terms that `polity log` shows by default."""
_NOTICE_S = 10.0
"""How long a `ShutdownNotice` lasts. A waiting voter repeats it sooner, even if its questions time out."""
_RECONNECT_GRACE_S = 10.0
"""Runs connect to a restarted agent within this time. Until then their absence proves nothing."""

type Reply = Callable[[Body], object]


class _ReportEntry(NamedTuple):
    work: WorkReport
    since_s: float
    reply: Reply
    is_unfit: bool | None = None
    """The value that was last sent to the run."""


class ReportStore:
    """Holds the node's status report. It is thread-safe.

    `wake` is called when the inspector has something to do, and must not block.
    """

    def __init__(self) -> None:
        self.wake: Callable[[], object] = lambda: None
        self.is_leaving: Callable[[], bool] = lambda: False
        self.on_probation: Callable[[], Iterable[str]] = tuple
        self.notify_error: Callable[[], str] = lambda: ""
        self.heartbeat_error: Callable[[], str] = lambda: ""
        self.http_error: Callable[[], str] = lambda: ""
        self.is_ledger_suspect = False
        """Whether a vote has failed since the inspector last found the ledger intact."""
        self.delays_shutdown = False
        self.reloaded_at = 0.0
        self._lock = threading.Lock()
        self._started_s = monotonic()
        self._entries: dict[object, _ReportEntry] = {}
        self._remembered: dict[str, WorkReport] = {}
        self._inspection = NodeReport()
        self._log_level = ""
        self._serf_down_since_s = inf
        self._shutdown = ShutdownStage.NONE
        self._quorum_notice_until_s = -inf
        self._inspected_s, self._pending_since_s = -inf, inf

    @property
    def topics(self) -> dict[str, Topic]:
        return {REPORT: Topic(self._report), CLEAR: Topic(self._clear)}

    # Methods for local services and jobs

    @contextmanager
    def connection(self) -> Iterator[Callable[[Body, Reply], None]]:
        """Yield a function that accepts a run's reports.

        The run then gets a reply whenever its eligibility changes.
        """
        key = object()
        try:
            yield lambda body, reply: self._receive_report(key, WorkReport.of(body), reply)
        finally:
            if key in self._entries:
                with self._lock:
                    self._settle([self._entries.pop(key)])

    def _receive_report(self, key: object, work: WorkReport, reply: Reply) -> None:
        if not work.role:
            return
        with self._lock:
            self._settle([self._entries[key]] if key in self._entries else [])
            self._remember(work)
            if work.kind == Kind.SERVICE:
                self._entries[key] = _ReportEntry(work, monotonic() - work.phase_s, reply)
                self._send_eligibility()

    def _remember(self, reported: WorkReport) -> None:
        old, now = self._remembered.pop(reported.role, WorkReport()), int(time())
        new = reported._replace(
            phase="", phase_s=0.0, why="", seat="", term=0, is_pinned=False, flaws=(), flaw_hints=()
        )
        if reported.kind == Kind.JOB:
            is_same = (old.line, old.zone) == (new.line, new.zone) and 0 < old.scheduled_at <= now
            new = new._replace(
                scheduled_at=old.scheduled_at if is_same else now,
                called_at=now,
                succeeded_at=new.succeeded_at or old.succeeded_at,
                children_ended_in=new.children_ended_in or old.children_ended_in,
                stuck_in=new.stuck_in or old.stuck_in,
            )
        elif not new.failure and (old.command, old.members) == (new.command, new.members):
            new = new._replace(failure=old.failure)
        new = new._replace(mounted_beside=new.mounted_beside or old.mounted_beside)
        # A run reports only its own latest quorum loss, and `polity run` exits after one, so collect them.
        new_losses = [loss for loss in reported.lost_quorums if loss not in old.lost_quorums]
        new = new._replace(lost_quorums=(*old.lost_quorums, *new_losses)[-_MAX_LOST_QUORUMS:])
        new = new._replace(kills=latest_kills(old.kills + reported.kills), needs_quorum=False)
        if new.members:
            self._forget_former_roles(new)
        self._remembered[new.role] = new
        if len(self._remembered) > _MAX_REMEMBERED_ROLES:
            del self._remembered[next(iter(self._remembered))]
        if new.failure != old.failure or reported.mounted_beside or new_losses or new.kills != old.kills:
            self.wake()

    def _forget_former_roles(self, service: WorkReport) -> None:
        """Forget other services with any of these resources, since a resource has only one role per node."""
        resources = set(service.members)
        for role, work in list(self._remembered.items()):
            if not resources.isdisjoint(work.members):
                del self._remembered[role]

    def _settle(self, entries: Iterable[_ReportEntry]) -> None:
        """Clear the recorded start failure of each service that has since been up for `STEADY_S`."""
        for work, since_s, *_ in entries:
            if work.phase == Phase.UP and monotonic() >= since_s + STEADY_S and self._failure_of(work.role):
                self._remembered[work.role] = self._remembered[work.role]._replace(failure="")

    def _failure_of(self, role: str) -> str:
        return self._remembered[role].failure if role in self._remembered else ""

    def _send_eligibility(self) -> None:
        fault = self._inspection.fault
        for key, entry in self._entries.items():
            if (is_unfit := bool(fault or self._failure_of(entry.work.role))) != entry.is_unfit:
                self._entries[key] = entry._replace(is_unfit=is_unfit)
                self._reply_to(self._entries[key])

    def announce_log_level(self, level: str) -> None:
        """Set the log level of all supervisors, including those that connect later."""
        with self._lock:
            self._log_level = level
            self._reply_to_all()

    def announce_shutdown(self, stage: ShutdownStage) -> None:
        """Show the stage in the report, and notify the services. Repeat this while the shutdown lasts."""
        with self._lock:
            if stage or self._shutdown:
                self._shutdown = stage
                self._reply_to_all()

    def _reply_to_all(self) -> None:
        for entry in self._entries.values():
            self._reply_to(entry)

    def _reply_to(self, entry: _ReportEntry) -> None:
        reply: dict[str, object] = {"is_unfit": entry.is_unfit}
        if self._log_level and entry.work.origin == Origin.TIE:  # other runs keep their own log level
            reply["log_level"] = self._log_level
        if self._shutdown:
            reply.update(shutdown=ShutdownNotice.NODE, shutdown_s=_NOTICE_S)
        elif (left_s := self._quorum_notice_until_s - monotonic()) > 0:
            reply.update(shutdown=ShutdownNotice.QUORUM, shutdown_s=left_s)
        entry.reply(reply)

    def set_serf_reachable(self, is_reachable: bool) -> None:
        """Record the result of the agent's latest attempt to reach Serf."""
        with self._lock:
            self._serf_down_since_s = inf if is_reachable else min(self._serf_down_since_s, monotonic())

    # Methods that answer requests from any node

    def node_report(self, fresh_s: float) -> NodeReport:
        """Return the report without services and jobs. `is_stale` means that an inspection is in progress."""
        return NodeReport.of(self._report({"fresh_s": fresh_s, "roles": []}))

    def connected_services(self) -> list[WorkReport]:
        """Return the latest report of each service process that is connected."""
        with self._lock:
            return [entry.work for entry in self._entries.values()]

    def _report(self, request: Body) -> Body:
        """Answer a request for the node's report.

        In the request, `fresh_s` is the maximum age of the inspection, and `roles` selects the roles to list
        (by default, all of them).
        """
        fresh_s, roles, now_s = request.get("fresh_s"), request.get("roles"), monotonic()
        with self._lock:
            if request.get(QUORUM_ENDS) is True:
                self._quorum_notice_until_s = now_s + _NOTICE_S
                self._reply_to_all()
            is_stale = isinstance(fresh_s, int | float) and now_s - self._inspected_s > fresh_s
            if is_stale:
                self._pending_since_s = min(self._pending_since_s, now_s)
                self.wake()
            pending_s = max(0.0, now_s - self._pending_since_s)
            is_stale &= pending_s < HUNG_S
            work = [] if is_stale or roles == [] else list(self._work())  # the caller will retry
        if isinstance(roles, list):
            wanted = {role for role in roles[:MOST_WORK] if isinstance(role, str)}
            work = [item for item in work if item.role in wanted]
        return self._inspection._replace(
            version=__version__,
            delays_shutdown=self.delays_shutdown,
            shutdown=self._shutdown,
            reloaded_at=self.reloaded_at,
            serf_down_s=max(0.0, now_s - self._serf_down_since_s),
            clock_at=time(),
            is_stale=is_stale,
            pending_s=pending_s,
            notify_error=self.notify_error(),
            heartbeat_error=self.heartbeat_error(),
            http_error=self.http_error(),
            on_probation=tuple(self.on_probation()),
            is_leaving=self.is_leaving(),
            work=tuple(work[:MOST_WORK]),
        ).data()

    def _work(self) -> Iterator[WorkReport]:
        self._settle(self._entries.values())
        now_s, rest = monotonic(), dict(self._remembered)
        for work, since_s, *_ in self._entries.values():
            rest.pop(work.role, None)
            remembered = self._remembered.get(work.role, WorkReport())
            yield work._replace(
                phase_s=now_s - since_s,
                failure=remembered.failure,
                mounted_beside=remembered.mounted_beside,
                lost_quorums=remembered.lost_quorums,
                kills=remembered.kills,
            )
        for timer_job in self._inspection.work:
            reported = rest.pop(timer_job.role, timer_job)
            yield timer_job._replace(
                called_at=reported.called_at,
                succeeded_at=reported.succeeded_at,
                children_ended_in=reported.children_ended_in,
                stuck_in=reported.stuck_in,
                retries=reported.retries,
                retry_delay_s=reported.retry_delay_s,
                failure=timer_job.failure or reported.failure,
            )
        is_certain = now_s >= self._started_s + _RECONNECT_GRACE_S
        for work in rest.values():
            yield work._replace(phase=Phase.ENDED) if is_certain and work.kind == Kind.SERVICE else work

    def _clear(self, request: Body) -> Body:
        """Forget a role, and return what the store remembered about it.

        Only its failure and double mount are cleared if one of its runs is connected, or if it is a managed
        service and the request sets `keeps_tie`.
        """
        role = str(request.get("role"))
        with self._lock:
            old = self._remembered.pop(role, WorkReport())
            is_managed = old.origin == Origin.TIE and request.get("keeps_tie") is True
            if is_managed or (old.role and any(entry.work.role == role for entry in self._entries.values())):
                self._remembered[role] = old._replace(failure="", mounted_beside="")
            self._send_eligibility()
        self.wake()
        return old.data()

    # Methods for the inspector

    @property
    def is_inspection_due(self) -> bool:
        """Whether an inspection was requested, the last one found a fault, or a vote has failed since.

        The runs must learn that a fault is over even if nobody requests a report.
        """
        return self._pending_since_s < inf or bool(self._inspection.fault) or self.is_ledger_suspect

    def inspect(self, run_checks: Callable[[], NodeReport]) -> None:
        """Call `run_checks`, which may hang, and store its result.

        The result's `work` lists the jobs from `polity job add`.
        """
        with self._lock:
            began_s = monotonic()
            self._pending_since_s = min(self._pending_since_s, began_s)
        inspection = run_checks()
        with self._lock:
            self._inspection, self._inspected_s, self._pending_since_s = inspection, began_s, inf
            self._send_eligibility()

    def remembered(self) -> dict[str, WorkReport]:
        """Return the entries that must survive a restart of the agent."""
        with self._lock:
            self._settle(self._entries.values())
            return dict(self._remembered)

    def restore(self, saved: Iterable[WorkReport]) -> None:
        with self._lock:
            self._remembered = {item.role: item for item in saved} | self._remembered

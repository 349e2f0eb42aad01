"""Reads the status for notifications. This uses a separate thread, because a hung disk can block a read."""

from collections.abc import Iterable
from concurrent.futures import Future
from math import inf

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import Dialer
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.slot import NO_SLOT
from polity_cli.core.wire.report import NodeReport, WorkReport, options_of
from polity_cli.errors import NoQuorum, NotFounded
from polity_cli.monitoring.notify.journal import IncidentKind
from polity_cli.monitoring.notify.notifier import ROUND_S
from polity_cli.monitoring.notify.snapshot import Retries, StatusSnapshot
from polity_cli.monitoring.notify.takeovers import take_overs
from polity_cli.monitoring.status.status import Status, StatusView
from polity_cli.monitoring.status.work import Level, Problem
from polity_cli.roles.run.slots.runs import MAY_TAKE_S, slot_time
from polity_cli.system.clock import monotonic
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread

_HUNG_S = 30.0
"""When a read counts as hung. It is longer than the combined timeouts of all steps of a read."""
_SERF_QUERY_PAUSE_S = 10.0
"""The pause between reads that need Serf queries, each of which starts a process on nodes with a hook."""


class StatusReader:
    """Reads the status in the background, and turns each result or failure into a snapshot."""

    def __init__(self, settings: Settings, node: str, stop: Stop, dialer: Dialer | None = None) -> None:
        self._node = node
        self._stop = stop
        self._status = Status(settings, is_constant=True, client=Client(settings, dialer=dialer))
        self._view: StatusView | None = None
        self._reading: Future[StatusSnapshot | None] | None = None
        self._began_s = -inf
        self._due_s = -inf
        self._unexpected_errors = 0

    def poll(self, *, is_wanted: bool) -> StatusSnapshot | None:
        """Return a new snapshot, or None. If `is_wanted`, start a read and wait up to one round for it.

        Call this in every round, so that results do not become stale.
        """
        if self._reading is None:
            if not is_wanted or monotonic() < self._due_s:
                return None
            self._reading = run_in_thread("notify status", self._read)
            self._began_s = monotonic()
            self._stop.wait(ROUND_S, until=self._reading)
        reading = self._reading
        if not reading.done():
            is_hung = monotonic() >= self._began_s + _HUNG_S
            return (
                self._no_status("reading the status timed out, possibly because the disk is not responding")
                if is_hung
                else None
            )
        self._reading = None
        if (bug := reading.exception()) is not None:
            self._unexpected_errors += 1
            logger.error(
                "notify: cannot read the status", exc_info=bug, extra=occurrence(self._unexpected_errors)
            )
            return self._no_status("an unexpected error occurred; see the log of `polity agent`")
        return reading.result()

    def _read(self) -> StatusSnapshot | None:
        view = self._status.read()
        if view is self._view:
            return None  # a cached view is not a new observation
        self._view = view
        if isinstance(view.error, NotFounded) or _has_hooks(view):
            self._due_s = monotonic() + _SERF_QUERY_PAUSE_S
        return self._snapshot_of(view)

    def _snapshot_of(self, view: StatusView) -> StatusSnapshot:
        if isinstance(view.error, NotFounded):
            return StatusSnapshot()
        if isinstance(view.error, NoQuorum):
            return self._no_quorum(view.error, has_work=_has_work(view))
        work = view.work
        if work is None:
            return self._no_status(str(view.error))
        if view.error is not None:  # two clusters have met, but the status of this node's own is available
            split = Problem(Level.ERROR, IncidentKind.NO_STATUS, None, str(view.error), view.error.hint)
            attributes = vars(work)  # `_replace` keeps only the fields of the tuple
            work = work._replace(problems=[split, *work.problems])
            vars(work).update(attributes)
        return StatusSnapshot(
            work,
            take_overs=list(take_overs(view.facts, view.changes)),
            reports={row["node"]: row["has_report"] for row in view.data["nodes"]},
            retries=_retries(view),
            voters=_count_voters(view),
            catching_up=jobs_catching_up(view.reports.values()),
            leases_s=election_leases(view),
        )

    def _no_quorum(self, error: NoQuorum, *, has_work: bool) -> StatusSnapshot:
        text = f"{self._node} cannot reach a quorum: {error.lack or error}"
        effect = "services and jobs stop" if has_work else "elections fail"
        hint = f"{effect} without a quorum. Run `polity voters` to see which voters to bring back"
        return StatusSnapshot(
            obstacle=Problem(Level.ERROR, IncidentKind.NO_QUORUM, None, text, hint, self._node)
        )

    def _no_status(self, why: str) -> StatusSnapshot:
        text = f"{self._node} cannot check the state of the cluster: {why}"
        hint = f"run `polity doctor` on {self._node}"
        return StatusSnapshot(
            obstacle=Problem(Level.ERROR, IncidentKind.NO_STATUS, None, text, hint, self._node)
        )


def _has_work(view: StatusView) -> bool:
    """Return whether this node knows of a service or a job. That needs no quorum."""
    needs_runs = any(facts.use.needs_runs for facts in view.facts if facts.use)
    has_slots = any(facts.seats[0].tenure.slot != NO_SLOT for facts in view.facts)
    return has_slots or needs_runs or any(report.work for report in view.reports.values())


def election_leases(view: StatusView) -> dict[str, int]:
    """Return the lease of each role that is recorded as an election, in seconds."""
    return {facts.role: facts.use.lease_s for facts in view.facts if facts.use and facts.use.lease_s}


def _retries(view: StatusView) -> dict[str, Retries]:
    """Return each job's retry options.

    If the nodes disagree, the highest retry count is used, because any node may make the next attempt.
    """
    by_job: dict[str, Retries] = {}
    for report in view.reports.values():
        for work in report.work:
            if work.retries:
                retries = Retries(work.retries, work.retry_delay_s)
                by_job[work.role] = max(retries, by_job.get(work.role, retries))
    return by_job


def jobs_catching_up(reports: Iterable[NodeReport]) -> set[str]:
    """Return the jobs whose due slot some node may be about to run because of --catch-up."""
    return {work.role for report in reports for work in report.work if _may_catch_up(work, report.clock_at)}


def _may_catch_up(work: WorkReport, now_at: float) -> bool:
    due_at = slot_time(work.slots[0]) if work.slots else None
    if due_at is None or "--catch-up" not in options_of(work):
        return False
    # During a boot, the job's unit may start long after the agent. It then gets as long as a punctual run.
    return work.called_at < due_at or now_at < work.called_at + MAY_TAKE_S


def _count_voters(view: StatusView) -> int:
    """Return the number of voters, or of all nodes if that is unknown because two clusters have met."""
    voter_list = view.data["electorate"]
    return int(voter_list["population"]) if voter_list else len(view.data["nodes"])


def _has_hooks(view: StatusView) -> bool:
    """Return whether any voter responds without sending a report, which means that it runs as a hook."""
    voter_list = view.data["electorate"]
    if view.work is None or voter_list is None:
        return False
    return any(voter["answers"] and voter["can_write"] is None for voter in voter_list["voters"])

"""Waits until a service that a drain or transfer has moved is up and stable on its new node.

The new holder's status report shows whether the service is up. If a node has never reported the service, for
example because it votes through a hook, keeping its lease for the same period is accepted instead.
"""

from collections.abc import Collection
from contextlib import suppress
from itertools import pairwise
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.operations.ping import is_unreachable
from polity_cli.core.wire.report import LONGEST_START_S, Phase, WorkReport
from polity_cli.errors import BadInput, StillWorking
from polity_cli.hints import WAIT_LONGER
from polity_cli.monitoring.view.objections import objections
from polity_cli.monitoring.view.policy import Operation, ruling
from polity_cli.monitoring.view.progress import ProgressState, ServiceProgress, progress, progress_of_report
from polity_cli.monitoring.view.reader import Depth, read_view
from polity_cli.monitoring.view.view import View
from polity_cli.roles.run.takeover import FIRST_LEASE_S
from polity_cli.services.maintenance.move import move_service
from polity_cli.services.maintenance.retry_loop import Obstacle, RetryLoop, blocked, operation_deadline
from polity_cli.system.clock import Deadline, monotonic

REJOIN_S = 45.0
"""The maximum time for a standby to rejoin its queue after a drain mark is removed (see `DrainWatch`)."""
_WAIT_FOR_START_HINT = WAIT_LONGER + ". `polity status` shows the progress"


class TargetStartup:
    """Follows the terms of `seat` after `term`, in which one of the `candidates` should start the service.

    `reporting` lists the nodes that are known to report the service. The attributes and properties reflect
    the most recent call to `look`.
    """

    def __init__(
        self, seat: str, term: int, candidates: Collection[str], reporting: Collection[str] = ()
    ) -> None:
        self.seat = seat
        self.tenure = VACANT
        self.is_up = False
        self.is_stable = False
        """Whether the service has been up for long enough."""
        self.failed_starts: list[tuple[str, str]] = []
        """The node and the cause of each failed start, newest first."""
        self.after_term = term
        self._candidates = set(candidates)
        self.reporting = set(reporting)
        self._is_start_hung = False
        self._leased_since_s = inf
        self._up_deadline: Deadline | None = None
        """The deadline for the service to come up.

        It starts only once the previous instance has stopped, so that a slow stop does not count against the
        new holder.
        """
        self._start_deadline = Deadline(2 * FIRST_LEASE_S)

    @property
    def failure(self) -> str:
        """The reason why the service will not come up, or an empty string while it still may."""
        if self._start_deadline.left_s() and not self._is_start_hung and not self._is_out_of_candidates():
            return ""
        latest_causes = dict(reversed(self.failed_starts))
        causes = "; ".join(f"on {node}, {why}" for node, why in latest_causes.items())
        return causes or "no standby has started it"

    def _is_out_of_candidates(self) -> bool:
        """Return whether each candidate has failed, or some have failed so often that others get no turn."""
        failed = {node for node, _ in self.failed_starts}
        is_first_try = self.tenure.holder is not None and self.tenure.holder not in failed
        if not failed or is_first_try:
            return False
        if self._candidates <= failed and not self.is_up:
            return True
        return len(self.failed_starts) > 2 * len(self._candidates)

    @property
    def doubt(self) -> str:
        """A warning if a lease is the only evidence that the service is up, or an empty string."""
        node = self.tenure.holder
        if node in self.reporting or self.tenure.is_paused:
            return ""
        return (
            f"{node} has started {self.seat} but sends no status report, so polity cannot confirm that the "
            "service is up"
        )

    def look(self, session: Session) -> Obstacle | None:
        """Return an obstacle unless the service has stayed up, or is paused. Raises PolityError."""
        view = read_view(session, [self.seat], depth=Depth.PROGRESS)
        tenure = view.tenure(self.seat)
        if tenure.term != self.tenure.term:
            self._begin_term(session, tenure)
        service_progress = self._progress(session, view)
        self.is_up = tenure.is_paused or service_progress.is_up
        self.is_stable = tenure.is_paused or service_progress.state is ProgressState.STABLE
        if self.is_stable:
            return None
        if self.is_up:
            return Obstacle(f"checking that {self.seat} stays up on {tenure.holder}", _WAIT_FOR_START_HINT)
        if previous := view.left_on(self.seat):
            self._up_deadline = None
            return blocked(self.seat, previous)
        where = f" on {tenure.holder}" if tenure.holder else ""
        return Obstacle(f"{self.seat} is not up yet{where}", _WAIT_FOR_START_HINT)

    def _begin_term(self, session: Session, tenure: Tenure) -> None:
        """Begin to watch a new term."""
        self.failed_starts = self._read_failed_starts(session, tenure)
        self.tenure = tenure
        self._is_start_hung = False
        self._leased_since_s = inf
        self._up_deadline = None
        self._start_deadline = Deadline(2 * FIRST_LEASE_S)

    def _progress(self, session: Session, view: View) -> ServiceProgress:
        """Return the state of the service on a new holder that has a lease, and otherwise UNKNOWN."""
        tenure = self.tenure
        node = tenure.holder
        unknown = ServiceProgress(ProgressState.UNKNOWN)
        if node is None or tenure.is_paused or tenure.term <= self.after_term:
            return unknown
        leases = session.leases.latest(self.seat, deadline=operation_deadline())
        if any(lease.left_s or lease.older_s for lease in leases):
            # The service is starting, or is waiting for the previous holder to stop.
            self._start_deadline = Deadline(2 * FIRST_LEASE_S)
        self.reporting.update(reporting_nodes(view, self.seat))
        if not any(lease.term == tenure.term and lease.left_s for lease in leases):
            return unknown
        service_progress = progress(view, self.seat)
        if service_progress.node != node or node not in view.alive:
            return unknown
        if node not in self.reporting:
            return self._progress_by_lease(session, node)
        self._note_if_hanging(node, service_progress)
        return service_progress

    def _note_if_hanging(self, node: str, service_progress: ServiceProgress) -> None:
        """Record a failed start if the service is still not up after `LONGEST_START_S`."""
        if self._up_deadline is None:
            self._up_deadline = Deadline(LONGEST_START_S)
        is_reported_down = service_progress.work is not None and not service_progress.is_up
        if is_reported_down and not self._up_deadline.left_s() and not self._is_start_hung:
            self._is_start_hung = True
            self.failed_starts.insert(0, (node, f"it is not up after {LONGEST_START_S // 60} min"))

    def _progress_by_lease(self, session: Session, node: str) -> ServiceProgress:
        """Treat the service on a node without reports as up since the node has had its lease."""
        self._leased_since_s = min(self._leased_since_s, monotonic())
        assumed = WorkReport(phase=Phase.UP, phase_s=monotonic() - self._leased_since_s)
        service_progress = progress_of_report(node, assumed)
        # A node that has just died also has a lease and sends no report.
        if service_progress.state is ProgressState.STABLE and is_unreachable(
            session, node, operation_deadline()
        ):
            return ServiceProgress(ProgressState.UNKNOWN)
        return service_progress

    def _read_failed_starts(self, session: Session, tenure: Tenure) -> list[tuple[str, str]]:
        """Read the failed starts from the role's log."""
        log = session.tenures(self.seat, current=tenure, deadline=operation_deadline())
        failed_starts = [
            (run.holder, end.reason)
            for end, run in pairwise(log)
            if run.holder and run.term > self.after_term and _is_failed_start(end)
        ]
        causes = {node: self._reported_failure(session, node) for node in dict(failed_starts)}
        return [(node, causes[node] or reason) for node, reason in failed_starts]

    def _reported_failure(self, session: Session, node: str) -> str:
        """Return the full cause of a node's failed start, which the log truncates."""
        view = read_view(session, [self.seat], depth=Depth.PROGRESS, target=node, registers={})
        return max((work.failure for work in view.work(self.seat).get(node, ())), default="")


def _is_failed_start(end: HistoryEntry) -> bool:
    """Return whether `end` records a failure. A manual recall or another drain is not one."""
    return not end.ending.is_withdrawn


class MoveBack:
    """Moves a service back to `node` after it failed to start elsewhere.

    This requires a standby on `node` to rejoin the queue within `REJOIN_S`.
    """

    def __init__(self, failed: TargetStartup, node: str) -> None:
        self._node = node
        self._seat = failed.seat
        self._failed_on = {failed_node for failed_node, _ in failed.failed_starts}
        self._rejoin_deadline = Deadline(REJOIN_S)
        self._startup = TargetStartup(failed.seat, failed.tenure.term - 1, [node], failed.reporting)

    @property
    def outcome(self) -> str:
        """A sentence that says whether the service is up again."""
        if not self._is_back:
            return f"{self._seat} is NOT up again yet"
        return self._startup.doubt or f"{self._seat} is up again on {self._startup.tenure.holder}"

    @property
    def _is_back(self) -> bool:
        """Whether the service is up on its former node, or has stayed up on another."""
        startup = self._startup
        is_up = startup.is_stable or (startup.is_up and startup.tenure.holder == self._node)
        return is_up and not startup.tenure.is_paused

    def look(self, session: Session) -> Obstacle | None:
        """Return an obstacle until the service is back, or will not come back. Raises PolityError."""
        startup = self._startup
        obstacle = startup.look(session)
        has_failed_here_too = self._node in dict(startup.failed_starts)
        if obstacle is None or self._is_back or has_failed_here_too:
            return None
        tenure = startup.tenure
        if tenure.holder != self._node and not self._rejoin_deadline.left_s():
            return None
        if tenure.holder == self._node and startup.failure:
            return None
        if tenure.holder in self._failed_on and not startup.is_up:
            self._transfer_back(session, tenure)  # A node that has failed may take minutes to fail again.
        return Obstacle(f"{self._seat} did not come up on another node, and is moving back to {self._node}")

    def _transfer_back(self, session: Session, tenure: Tenure) -> None:
        """Transfer the service to its previous node, if that node has a standby."""
        view = read_view(session, [self._seat], target=self._node)
        if self._node not in view.places(self._seat):
            return
        if ruling(Operation.TRANSFER, objections(view, self._seat, self._node)).refusals:
            return
        reason = "moved back, because no other node brought the service up"
        with suppress(BadInput):  # The node has just failed.
            move_service(
                session,
                self._seat,
                to=self._node,
                term=tenure.term,
                reason=reason,
                deadline=operation_deadline(),
            )


def reporting_nodes(view: View, seat: str) -> list[str]:
    """Return the nodes that report the service. A missing report from them never counts as success."""
    return [node for node, runs in view.work(seat).items() if any(work.is_running for work in runs)]


def wait_until_up(retry_loop: RetryLoop, startup: TargetStartup, node: str, previous: str | None) -> None:
    """Return once the service is stable on `node`.

    If it fails there, wait until it is up elsewhere, or bring it back to `previous`. Then raise StillWorking.
    """

    def look(session: Session) -> Obstacle | None:
        obstacle = startup.look(session)
        if obstacle is None or startup.failed_starts or startup.failure or startup.tenure.holder != node:
            return None
        hint = f"the transfer to {node} stays in effect; `polity status` shows its progress"
        return obstacle._replace(hint=hint)

    retry_loop.until(look)
    if startup.is_stable and startup.tenure.holder == node:
        return
    why = dict(startup.failed_starts).get(node) or startup.failure or "that node no longer holds the role"
    move_back = MoveBack(startup, previous or node)
    with suppress(StillWorking):
        retry_loop.until(move_back.look)
    raise StillWorking(
        f"{startup.seat} did not come up on {node}: {why}. {move_back.outcome}",
        hint="run `polity status` to see what needs fixing",
    )

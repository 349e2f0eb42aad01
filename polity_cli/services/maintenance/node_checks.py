"""Checks whether the quorum or a service still needs a node that is being drained.

A drained voter counts as unavailable even while it responds, because it may be about to reboot.
"""

from collections.abc import Collection, Mapping

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import drained_in, roles_in
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.membership.voters import VoterStatus, read_voter_status
from polity_cli.core.operations.seats import seat_name
from polity_cli.core.wire.report import NodeReport, Phase, WorkReport
from polity_cli.errors import StillWorking
from polity_cli.hints import WAIT_LONGER
from polity_cli.monitoring.view.objections import Concern, objections, pin_objections
from polity_cli.monitoring.view.policy import Operation, ruling
from polity_cli.monitoring.view.progress import ProgressState, progress_of_report
from polity_cli.monitoring.view.reader import read_view
from polity_cli.monitoring.view.standbys import may_start_later
from polity_cli.monitoring.view.view import View
from polity_cli.roles.run.takeover import DeadRunDetector
from polity_cli.services.maintenance.arrival import REJOIN_S
from polity_cli.services.maintenance.refusals import enforce, refusal
from polity_cli.services.maintenance.retry_loop import Obstacle, operation_deadline
from polity_cli.system.clock import Deadline

# The states of a drain, worded to follow the node's name in a message.
NOT_DRAINED = "is not drained"
MUST_STAY_UP = "is drained, but must stay up"


def check_quorum_without_node(session: Session, node: str, state: str, more_hint: str = "") -> None:
    """Raise StillWorking if the other voters cannot form a quorum even when all of them respond."""
    voter_list = session.voter_list()
    others = {voter.voter for voter in voter_list.voters if voter.node != node}
    if not (voter_list.is_joint or voter_list.is_quorum(others)):
        raise StillWorking(
            f"{node} {state}: the cluster would lose its quorum without it",
            hint="add more voters first, so that the others can form a quorum without this node" + more_hint,
        )


def check_no_pin_on(session: Session, node: str, tenures: Mapping[str, Tenure]) -> None:
    """Raise Pinned if a seat is pinned to `node`. This needs no reports, so every poll can afford it."""
    view = View(tenures)
    for seat in roles_in(tenures):
        if view.lock(seat).holder == node:
            for objection in ruling(Operation.DRAIN, pin_objections(view, seat)).refusals:
                raise refusal(session, view, seat, objection)


class NodeChecks:
    """Checks for one drain whether the cluster can do without `node`.

    Each check returns an obstacle, or None if it passes.
    """

    def __init__(self, node: str, dead_run_detector: DeadRunDetector) -> None:
        self.warnings: list[str] = []
        self._node = node
        self._dead_runs = dead_run_detector
        self._standby_until: dict[str, Deadline] = {}
        """For how long the node still counts as a standby of each service."""
        self._was_needed_as_standby = False
        """Whether this drain has waited for a service that needed a standby."""

    def obstacle_to_drain(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        """Return why the node must not be marked as drained now."""
        if obstacle := self._needed_for_quorum(session, tenures, NOT_DRAINED):
            return obstacle
        view = read_view(session, registers=tenures)
        return (
            self._needed_as_standby(session, view)
            or self._apply_policy(session, view, NOT_DRAINED)
            or self._service_not_up_elsewhere(view)
        )

    def obstacle_to_shutdown(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        """Return why the empty node must stay up. Raises StillWorking if waiting would not help."""
        check_quorum_without_node(session, self._node, MUST_STAY_UP)
        if obstacle := self._needed_for_quorum(session, tenures, MUST_STAY_UP):
            return obstacle
        return self.needed_for_data(session, tenures, MUST_STAY_UP)

    def needed_for_data(self, session: Session, tenures: Mapping[str, Tenure], state: str) -> Obstacle | None:
        """Return an obstacle while the node has the only up-to-date replica of a mirror."""
        view = read_view(session, [], target=self._node, registers=tenures)
        return self._apply_policy(session, view, state)

    def _needed_for_quorum(
        self, session: Session, tenures: Mapping[str, Tenure], state: str
    ) -> Obstacle | None:
        """Return an obstacle unless the other responding, undrained voters form a quorum.

        The drain marks in `tenures` must have been read before this method polls the voters.
        """
        drained = drained_in(tenures)
        voter_status = read_voter_status(session, deadline=operation_deadline())
        listed = [voter for voter in voter_status.voters if voter.enrolled]
        if all(voter.node != self._node for voter in listed):
            return None
        others = [voter for voter in listed if voter.node != self._node]
        present = [voter for voter in others if voter.counts and voter.node not in drained]
        if voter_status.voter_list.is_quorum({bytes.fromhex(voter.voter) for voter in present}):
            return None
        causes = ["too few other voters are available for a quorum"]
        causes += [why_unavailable(voter, drained) for voter in others if voter not in present]
        return Obstacle(
            f"{self._node} {state}: {', '.join(causes)}",
            hint="repair those voters first, or undrain them once their maintenance is over (`polity "
            "undrain NODE`)",
        )

    def _needed_as_standby(self, session: Session, view: View) -> Obstacle | None:
        """Return an obstacle if a service is moving and may need this node as its target.

        Otherwise two drains could wait for each other, or this one could leave the service with no node to
        run on.
        """
        if self._node not in view.alive:
            return None
        for role, use in view.uses.items():
            if not view.is_service(role) or view.tenure(role).is_paused:
                continue
            if self._node in view.places(role):
                self._standby_until[role] = Deadline(REJOIN_S)
            for number in range(1, use.seats + 1):
                seat = seat_name(role, number)
                if why := self._why_moving_here(session, view, role, seat):
                    self._was_needed_as_standby = True
                    return Obstacle(
                        f"{self._node} {NOT_DRAINED}: it is needed as a standby for {role}, which {why}",
                        hint=f"wait until {role} runs again; `polity status` shows what it is waiting for",
                    )
        return None

    def _why_moving_here(self, session: Session, view: View, role: str, seat: str) -> str:
        """Return why a seat may be moving to this node, worded to follow its name, or an empty string."""
        tenure = view.tenure(seat)
        drained = {*view.drained, *view.leaving} - {self._node, *view.retired}
        are_moves_expected = bool(drained) or self._was_needed_as_standby
        if tenure.holder == self._node:
            is_starting = are_moves_expected and self._is_just_won(session, seat, tenure)
            return "is about to start here" if is_starting else ""
        if role not in self._standby_until or not self._standby_until[role].left_s():
            return ""
        if tenure.holder in drained or (tenure.kind.expires and tenure.holder not in view.alive):
            return f"is moving off {tenure.holder}"
        return "has no holder" if are_moves_expected and tenure.is_vacant else ""

    def _is_just_won(self, session: Session, seat: str, tenure: Tenure) -> bool:
        """Return whether a run has won this tenure but has no lease yet.

        A drain mark would make that run release the role.
        """
        if not tenure.kind.expires:
            return False
        leases = session.leases.latest(seat, deadline=operation_deadline())
        if any(lease.term >= tenure.term for lease in leases):
            return False
        return not self._dead_runs.has_lapsed(session, seat, tenure, operation_deadline())

    def _apply_policy(self, session: Session, view: View, state: str) -> Obstacle | None:
        """Enforce the objections about this node. Even a standby can have the only up-to-date replica."""
        for work in view.reports.get(self._node, NodeReport()).work:
            seat = work.seat or work.role
            all_objections = [
                objection for objection in objections(view, seat) if objection.node == self._node
            ]
            result = ruling(Operation.DRAIN, all_objections)
            # The evacuation waits for a job, because only the drain mark keeps the next one from starting.
            waits = [objection for objection in result.waits if objection.concern is not Concern.JOB_RUNNING]
            wait = enforce(session, view, seat, result._replace(waits=waits), self.warnings)
            if wait is None:
                continue
            if wait.concern is Concern.ONLY_COPY:
                return Obstacle(
                    f"{self._node} {state}: it has the only up-to-date copy of the disk of {work.role}",
                    hint="wait until the other replica is in sync; `polity status` shows the progress",
                )
            return Obstacle(f"{self._node} {state}: {wait.text}", hint=WAIT_LONGER)
        return None

    def _service_not_up_elsewhere(self, view: View) -> Obstacle | None:
        """Return an obstacle while a service is not up on its holder.

        This node may be the only one that can start it.
        """
        own_report = view.reports.get(self._node, NodeReport())
        eligible_here = {work.role: work for work in own_report.work if may_start_later(work)}
        for node, report in view.reports.items():
            for work in report.work:
                if node == self._node or work.role not in eligible_here:
                    continue
                if view.lock(work.seat).holder == self._node:
                    # The service may still be running here, and the evacuation reports that more clearly.
                    continue
                if state := _why_not_up(node, work, eligible_here[work.role], view.registers):
                    return Obstacle(
                        f"{self._node} {NOT_DRAINED}: it is needed as a standby for {work.role}, which "
                        f"{state} on {node}",
                        hint=f"wait until {work.role} is up; `polity status` shows what it is waiting for",
                    )
        return None


def why_unavailable(voter: VoterStatus, drained: Collection[str]) -> str:
    """Return a clause on why a quorum cannot rely on this voter."""
    if voter.node in drained:
        return f"{voter.node} is drained"
    if voter.disk_fault:
        return f"{voter.node} cannot write ({voter.disk_fault})"
    return f"{voter.node} does not answer"


def _why_not_up(node: str, work: WorkReport, local_report: WorkReport, tenures: Mapping[str, Tenure]) -> str:
    """Return why the service on `node` may still need the standby `local_report`, or an empty string.

    The reason is worded to follow the service's name.
    """
    if work.without_mount:
        return "is running without its mount"
    if work.is_down:
        return "is stopped"
    if progress_of_report(node, work).state in (ProgressState.STARTING, ProgressState.UP):
        return "is starting"
    is_down = work.role in tenures and tenures[work.role].holder in (None, node)
    may_return = local_report.phase != Phase.UP and (work.is_running or local_report.is_running)
    return "has failed to start" if work.failure and is_down and may_return else ""

"""Moves the roles off a node that is marked as drained. This is the second phase of a drain.

Jobs and locks are allowed to finish. Services move one at a time. The next one moves when the previous one
has exited (`departures.py`) and is up elsewhere (`moved_services.py`). Each move is a recall rather than a
transfer, so that the queue can skip a standby that has just failed. Elections with a lease are recalled
first, so that their leases expire in the meantime.

A `polity elect` that checked for the mark just before it was written can still fill a vacancy. The next drain
reports that role.
"""

from collections.abc import Mapping
from enum import Enum, auto
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import drained_in, roles_in
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.consensus.work_locks import is_lock, lock_of
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.operations.holder_kinds import ends_with_process, work_of_holder
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import StillWorking
from polity_cli.monitoring.view.objections import Concern, Objection, objections
from polity_cli.monitoring.view.policy import Operation, Ruling, ruling
from polity_cli.monitoring.view.reader import read_view
from polity_cli.monitoring.view.view import View
from polity_cli.roles.run import reasons
from polity_cli.roles.run.handover import has_running_command
from polity_cli.roles.run.takeover import FIRST_LEASE_S, DeadRunDetector
from polity_cli.roles.run.work_lock import node_with_work, strays
from polity_cli.services.maintenance.arrival import TargetStartup, reporting_nodes
from polity_cli.services.maintenance.confirmation import StandbyConfirmation
from polity_cli.services.maintenance.departures import LeavingCommands, ReleasedRole
from polity_cli.services.maintenance.election_leases import ElectionLeases
from polity_cli.services.maintenance.holders import describe_gone_holder
from polity_cli.services.maintenance.idle_roles import refuse_idle_roles
from polity_cli.services.maintenance.moved_services import MovedServices
from polity_cli.services.maintenance.node_checks import NodeChecks, check_no_pin_on
from polity_cli.services.maintenance.refusals import enforce
from polity_cli.services.maintenance.retry_loop import Obstacle, blocked, operation_deadline, tenure_or_raise
from polity_cli.services.maintenance.wording import HOW_TO_MARK_A_SERVER, LOCK_MAY_FINISH
from polity_cli.system.clock import Deadline


class DrainRequest(NamedTuple):
    """The options of a drain. `kept` is a role and term that the drain must not move."""

    node: str
    reason: str
    force: bool
    kept: tuple[str, int] | None


class EvacuationEnd(Enum):
    """Why an evacuation needs no more steps."""

    NODE_EMPTY = auto()
    """The node runs nothing, and the cluster can do without it."""
    SERVICE_FAILED = auto()
    """A moved service did not come up, so the caller must roll back. The node may still hold roles."""


class RoleRecalled(NamedTuple):
    """This evacuation has ended the role's term on the node. Its command may still be stopping."""

    role: str


class MoveDeferred(NamedTuple):
    """The role was not recalled. `why` is worded to follow its name."""

    why: str
    is_lock: bool = False
    needs_standby: bool = False


_RUNNING_JOB = MoveDeferred("is still running")


def _wait_for_lock(session: Session, tenure: Tenure) -> MoveDeferred:
    if gone := describe_gone_holder(session, tenure):
        return MoveDeferred(f"may still be running: {gone}")
    return MoveDeferred(f"is still running, {LOCK_MAY_FINISH}", is_lock=True)


class Evacuation:
    """Moves all roles off a node that is marked as drained.

    Invariant: a step recalls at most one role, and only when the earlier ones have left and are up elsewhere.
    `moved` lists those roles. `services.failure` has the details of SERVICE_FAILED. Without `elections`, an
    election with a lease is treated like any other elected role.
    """

    def __init__(
        self,
        request: DrainRequest,
        checks: NodeChecks,
        services: MovedServices,
        dead_run_detector: DeadRunDetector,
        elections: ElectionLeases | None = None,
    ) -> None:
        self.moved: list[str] = []
        self.warnings: list[str] = []
        self._request = request
        self._node = request.node
        self._checks = checks
        self.services = services
        self._dead_runs = dead_run_detector
        self._elections = elections
        self._departures = LeavingCommands(request.node, services)
        self._confirmations: dict[str, StandbyConfirmation] = {}

    @property
    def doubts(self) -> list[str]:
        """Warnings about objections that did not prevent a move, and results that could not be verified."""
        return list(dict.fromkeys([*self._checks.warnings, *self.warnings, *self.services.doubts]))

    def step(self, session: Session, *, is_second_pass: bool = False) -> Obstacle | EvacuationEnd:
        """Check the node and move one role. After an obstacle, the caller waits and takes another step.

        The node is empty when two consecutive passes find it marked and running nothing. One pass is not
        enough, because a command that exits during it may leave a nested run behind
        (`roles/run/waiting/nesting.py`).
        """
        if obstacle := self._departures.poll_departures(session):
            return obstacle
        if self._has_service_failed():
            return EvacuationEnd.SERVICE_FAILED
        tenures = self._read_tenures(session)
        held = self._update_held_roles(session, tenures)
        if not held and (obstacle := self._blocked_service_obstacle(session, tenures)):
            return obstacle
        if not is_second_pass:
            if obstacle := self.services.poll_startups(session, is_last=not held):
                return obstacle
            if self._has_service_failed():
                return EvacuationEnd.SERVICE_FAILED
        if held:
            return self._move_one(session, held, tenures)
        if obstacle := self._departures.track_lingering_command(session, tenures, self._request.kept):
            return obstacle
        if self._elections and (obstacle := self._elections.poll(session, tenures)):
            return obstacle
        if not is_second_pass:
            return self.step(session, is_second_pass=True)
        return self._obstacle_to_shutdown(session, tenures) or EvacuationEnd.NODE_EMPTY

    def _has_service_failed(self) -> bool:
        """Return whether a poll of the departures or of the startups has given up on a service."""
        return self.services.failure is not None

    def _read_tenures(self, session: Session) -> dict[str, Tenure]:
        return read_active(session, operation_deadline())

    def _obstacle_to_shutdown(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        return self._checks.obstacle_to_shutdown(session, tenures)

    def _check_not_undone(self, tenures: Mapping[str, Tenure]) -> None:
        if self._node not in drained_in(tenures):
            raise StillWorking(
                f"{self._node} was undrained before the drain finished",
                hint="`polity status` shows what is running there",
            )

    def _update_held_roles(self, session: Session, tenures: Mapping[str, Tenure]) -> dict[str, Tenure]:
        """Return the roles that must still leave the node. Raises PolityError if they cannot."""
        self._check_not_undone(tenures)
        check_no_pin_on(session, self._node, tenures)
        held = {
            role: tenure
            for role, tenure in roles_in(tenures).items()
            if tenure.holder == self._node and (role, tenure.term) != self._request.kept
        }
        self._departures.note_held(held)
        self.services.note_held(held)
        if not self._request.force:
            self.services.track_unplanned_moves(session, tenures, self._request.kept)
        return held

    def _blocked_service_obstacle(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        """Return an obstacle if a managed service may still be running on the node, even with --force."""
        seats = {lock_of(role): role for role in roles_in(tenures)}
        kept_lock = lock_of(self._request.kept[0]) if self._request.kept else None
        for name, lock in tenures.items():
            if not is_lock(name) or name == kept_lock:
                continue
            may_be_here = lock.holder == self._node or not lock.released
            if may_be_here and node_with_work(session, name, lock, operation_deadline()) == self._node:
                return blocked(seats.get(name, name), self._node)
        managed = [seat for name, seat in seats.items() if name in tenures]
        for seat, node in strays(session, managed, operation_deadline()):
            if node == self._node:
                return blocked(seat, node)
        return None

    def _move_one(
        self, session: Session, held: Mapping[str, Tenure], tenures: Mapping[str, Tenure]
    ) -> Obstacle | EvacuationEnd:
        """Move the first role that can move. If none can, return what each of them is waiting for."""
        if obstacle := self._recall_election(session, tenures):
            return obstacle
        view = View(tenures)
        deferred: dict[str, MoveDeferred] = {}
        elected = []
        for role, tenure in held.items():
            kind = view.kind_of(role)
            if self._request.force or _is_held_by_process(session, role, tenure, kind):
                result = self._move(session, role, kind, tenures)
                if isinstance(result, RoleRecalled):
                    return Obstacle(f"{result.role} is moving off {self._node}")
                deferred[role] = result
            elif has_running_command(session, role, tenure, operation_deadline()):
                deferred[role] = _wait_for_lock(session, tenure)
            else:
                elected.append(role)
        if not deferred:
            return self._refuse_elected(session, elected)
        return self._describe_wait(deferred)

    def _recall_election(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        """Recall one seat of an election with a lease. Return None if the node holds none."""
        if self._elections is None:
            return None
        seats = self._elections.track_held_seats(session, tenures, self._request.kept)
        if not seats:
            return None
        seat = seats[0]
        self._recall(session, seat, tenures[seat], reasons.drained(self._request.reason))
        return Obstacle(f"{seat} is moving off {self._node}")

    def _describe_wait(self, deferred: Mapping[str, MoveDeferred]) -> Obstacle:
        wording = self.services.wording
        causes = "; ".join(f"{role} {move.why}" for role, move in deferred.items())
        text = f"{wording.state}, but {causes}"
        if any(move.is_lock for move in deferred.values()):
            text += f". {HOW_TO_MARK_A_SERVER}"
        needs_standby = any(move.needs_standby for move in deferred.values())
        return Obstacle(text, wording.standby_hint if needs_standby else wording.wait_hint)

    def _refuse_elected(self, session: Session, elected: list[str]) -> Obstacle | EvacuationEnd:
        """Raise StillWorking for elected roles and kept locks, once the moved services are stable."""
        if obstacle := self.services.poll_startups(session, is_last=True):
            return obstacle
        if self._has_service_failed():
            return EvacuationEnd.SERVICE_FAILED
        refuse_idle_roles(session, self._node, elected, f"{self._node} is drained, but still")
        return Obstacle(f"{elected[0]} is moving off {self._node}")

    def _move(
        self, session: Session, role: str, kind: Kind | None, tenures: Mapping[str, Tenure]
    ) -> RoleRecalled | MoveDeferred:
        """Recall one role, unless its work has to finish first or no standby is ready."""
        tenure = tenures[role]
        if self._dead_runs.has_lapsed(session, role, tenure, operation_deadline()):
            return self._recall(session, role, tenure, reasons.lease_over(self._node))
        reason = reasons.drained(self._request.reason)
        if self._request.force:
            if kind is Kind.SERVICE:
                view = read_view(session, [role], registers=tenures)
                if wait := enforce(session, view, role, self._evaluate_objections(view, role), self.warnings):
                    return MoveDeferred(_why_waiting(wait))
            return self._recall(session, role, tenure, reason)
        if tenure.has_used_slot:
            return MoveDeferred(f"is still running (run for {tenure.slot})")
        kind = work_of_holder(session, role, tenure, kind)
        if kind is not Kind.SERVICE:
            return _RUNNING_JOB if kind is Kind.JOB else _wait_for_lock(session, tenure)
        view = read_view(session, [role], registers=tenures, fresh_s=ANSWER_S)
        if wait := enforce(session, view, role, self._evaluate_objections(view, role), self.warnings):
            return MoveDeferred(_why_waiting(wait))
        confirmation = self._confirmations.setdefault(role, StandbyConfirmation(role))
        if not confirmation.poll_for_ready_standby(session, view):
            return MoveDeferred(confirmation.obstacle, needs_standby=not confirmation.nodes)
        del self._confirmations[role]
        startup = TargetStartup(role, tenure.term, confirmation.nodes, reporting_nodes(view, role))
        self.services.startups[role] = startup
        left_s = max(lease.left_s for lease in session.leases.latest(role, deadline=operation_deadline()))
        return self._recall(session, role, tenure, reason, start_by=Deadline(left_s + 2 * FIRST_LEASE_S))

    def _evaluate_objections(self, view: View, role: str) -> Ruling:
        all_objections = [
            objection for objection in objections(view, role) if self._objection_applies(objection)
        ]
        return ruling(Operation.DRAIN, all_objections, force=self._request.force)

    def _objection_applies(self, objection: Objection) -> bool:
        if objection.concern is Concern.ONLY_COPY:
            return objection.node == self._node
        if objection.concern is Concern.JOB_RUNNING and self._request.kept:
            own_job, _ = self._request.kept
            return objection.detail != own_job  # A drain that a job has started cannot wait for that job.
        return True

    def _recall(
        self, session: Session, role: str, tenure: Tenure, reason: str, start_by: Deadline | None = None
    ) -> RoleRecalled | MoveDeferred:
        """Recall the role. Later steps wait for its command to exit, and until `start_by` for a standby."""
        outcome = session.recall(
            role, term=tenure.term, if_slot=tenure.slot, reason=reason, deadline=operation_deadline()
        )
        if outcome.verdict is Verdict.GUARD:  # Something else ended the term, so no start is expected.
            self._departures.pending[role] = ReleasedRole(tenure.term)
        elif outcome.verdict is not Verdict.NO_QUORUM:
            self._departures.pending[role] = ReleasedRole(tenure.term, start_by)
        tenure_or_raise(session, Purpose.RECALL, role, outcome)
        if outcome.verdict is not Verdict.RECALLED:
            return MoveDeferred("is moving between nodes")
        self.moved.append(role)
        return RoleRecalled(role)


def elected_roles(
    session: Session, node: str, tenures: Mapping[str, Tenure], kept: tuple[str, int] | None = None
) -> list[str]:
    """Return the roles that a node holds from `polity elect` or as kept locks, with no running process."""
    view = View(tenures)
    elected = []
    for role, tenure in roles_in(tenures).items():
        if tenure.holder != node or (role, tenure.term) == kept:
            continue
        if not (
            _is_held_by_process(session, role, tenure, view.kind_of(role))
            or has_running_command(session, role, tenure, operation_deadline())
        ):
            elected.append(role)
    return elected


def _why_waiting(objection: Objection) -> str:
    """Describe an objection as the end of a sentence about the role."""
    if objection.concern is Concern.JOB_RUNNING:
        return f"is needed by the job {objection.detail}"
    return f"cannot move, because {objection.text}"


def _is_held_by_process(session: Session, role: str, tenure: Tenure, kind: Kind | None) -> bool:
    return kind is Kind.SERVICE or ends_with_process(session, role, tenure, operation_deadline())

"""Drains a node, and returns when it is safe to switch the node off.

A drain has three phases:

1. Mark the node as drained, if the cluster can do without it (`admission.py`).
2. Move its roles away, and wait until each service is stable elsewhere (`evacuation.py`) and the leases of
   its elections have expired (`election_leases.py`).
3. If no standby can start a service, undo the drain so that the service can return (`rollback.py`).

A drain writes its mark and then reads the roles, whereas a process acquires its role and then reads the mark.
At least one of them therefore sees the other. In the same way, the later of two drains sees the earlier one.
"""

from collections.abc import Collection
from functools import partial

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import drained_in
from polity_cli.core.consensus.names import known_as
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, Tenure, check_name
from polity_cli.core.operations.active_roles import read_active
from polity_cli.errors import BadInput, Pinned
from polity_cli.hints import Hint
from polity_cli.roles.run.takeover import DeadRunDetector
from polity_cli.roles.run.waiting.nesting import enclosing_run
from polity_cli.services.maintenance.admission import DrainAdmission
from polity_cli.services.maintenance.election_leases import ElectionLeases
from polity_cli.services.maintenance.evacuation import DrainRequest, Evacuation, elected_roles
from polity_cli.services.maintenance.idle_roles import refuse_idle_roles
from polity_cli.services.maintenance.moved_services import MovedServices
from polity_cli.services.maintenance.node_checks import (
    MUST_STAY_UP,
    NOT_DRAINED,
    NodeChecks,
    check_no_pin_on,
    check_quorum_without_node,
)
from polity_cli.services.maintenance.retry_loop import Obstacle, RetryLoop, operation_deadline
from polity_cli.services.maintenance.rollback import remove_mark, roll_back
from polity_cli.system.clock import Deadline


class Drain:
    """Drains `node`, by default this node.

    The drain ignores the role and term in `kept`. They default to those of the enclosing `polity run`, so
    that `polity run reboot -- polity drain` works.
    """

    def __init__(self, node: str | None, reason: str, *, force: bool) -> None:
        self.node = _checked_name(node)
        self.kept = enclosing_run()
        self.moved: list[str] = []
        """The roles that the drain has moved off the node."""
        self.doubts: list[str] = []
        """Warnings about objections that did not prevent a move, and results that could not be verified."""
        self._reason = reason
        self._force = force
        self._dead_runs = DeadRunDetector()
        self._tenures_at_start: dict[str, Tenure] = {}

    def run(self, retry_loop: RetryLoop) -> None:
        """Return when the node runs nothing, and the quorum does not need it. Raises PolityError."""
        retry_loop.until(self._resolve_node)
        checks = NodeChecks(self.node, self._dead_runs)
        admission = DrainAdmission(self.node, self._reason, checks, force=self._force)
        elections = None if self._force else ElectionLeases(self.node, retry_loop.deadline)
        try:
            if elections is not None:
                retry_loop.until(partial(self._check_movable, elections))
            retry_loop.until(admission.write_drain_mark)
            self._evacuate(retry_loop, admission, checks, elections)
        except Pinned as refusal:
            retry_loop.until(admission.withdraw)
            state = NOT_DRAINED if admission.is_withdrawn else MUST_STAY_UP
            raise Pinned(f"{self.node} {state}: {refusal}", hint=refusal.hint) from None

    def _check_movable(self, elections: ElectionLeases, session: Session) -> None:
        """Raise an error, before changing anything, if the node holds a role that a drain cannot move."""
        tenures = read_active(session, operation_deadline())
        check_no_pin_on(session, self.node, tenures)
        movable = elections.track_held_seats(session, tenures, self.kept)
        if self.node not in drained_in(tenures):
            elected = elected_roles(session, self.node, tenures, self.kept)
            idle = [role for role in elected if role not in movable]
            refuse_idle_roles(session, self.node, idle, f"{self.node} {NOT_DRAINED}: it")
        elections.check_time(session, tenures)

    def _evacuate(
        self,
        retry_loop: RetryLoop,
        admission: DrainAdmission,
        checks: NodeChecks,
        elections: ElectionLeases | None,
    ) -> None:
        services = MovedServices(self.node)
        services.remember_held_services(self._tenures_at_start, self.kept)
        if admission.is_repeated and not self._force:
            retry_loop.until(services.track_earlier_moves)
        if elections is not None:
            retry_loop.until(partial(elections.track_earlier_leases, is_repeated=admission.is_repeated))
        request = DrainRequest(self.node, admission.reason, self._force, self.kept)
        evacuation = Evacuation(request, checks, services, self._dead_runs, elections)

        def step(session: Session) -> Obstacle | None:
            result = evacuation.step(session)
            return result if isinstance(result, Obstacle) else None

        retry_loop.until(step)
        self.moved = evacuation.moved
        self.doubts = [*evacuation.doubts, *(elections.warnings if elections else ())]

        if services.failure is not None:
            roll_back(retry_loop, self.node, admission.own_term, services.failure)

    def _resolve_node(self, session: Session) -> None:
        """Resolve the node's name, and fail immediately if no quorum is possible without the node."""
        tenures = read_active(session, operation_deadline())
        self._tenures_at_start = tenures
        known = {voter.node for voter in session.voter_list().voters}
        known |= {member.name for member in session.members()}
        known |= {tenure.holder for tenure in tenures.values() if tenure.holder and not tenure.is_paused}
        self.node = _node_named(session, self.node, known)
        if not self._force:
            check_quorum_without_node(
                session,
                self.node,
                NOT_DRAINED,
                Hint(
                    ". Use --force to move its services anyway",
                    for_library=". Use force=True to move its services anyway",
                ),
            )


def undrain(session: Session, node: str | None, reason: str, deadline: Deadline) -> tuple[str, bool]:
    """Remove a node's mark. Return the node's name, and whether it was drained. Raises PolityError."""
    given_name = _checked_name(node)
    known = {member.name for member in session.members()}
    known |= {voter.node for voter in session.voter_list(deadline=deadline).voters}
    if given_name and given_name not in known:  # Serf forgets a node after a day
        known |= drained_in(read_active(session, deadline)).keys()
    name = _node_named(session, given_name, known)
    return name, remove_mark(session, name, reason, deadline=deadline)


def _checked_name(node: str | None) -> str:
    return "" if node is None else check_name(node, "node name", MAX_NODE_BYTES)


def _node_named(session: Session, given_name: str, known: Collection[str]) -> str:
    """Resolve the name `given_name` to a known node, or to this node if it is empty. Raises BadInput."""
    if not given_name:
        return session.node
    node = known_as(given_name, known)
    if node not in known:
        members = sorted(member.name for member in session.members())
        raise BadInput(
            f"there is no node named {given_name}",
            hint=f"the nodes in the Serf cluster are {', '.join(members)}",
        )
    return node

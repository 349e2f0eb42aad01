"""Handles both sides of a supervisor reload: the old program passes its state on, and the new one resumes."""

from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.report import Phase
from polity_cli.errors import PolityError, Unfit
from polity_cli.roles.run import disk_pins
from polity_cli.roles.run.reporter import Reporter
from polity_cli.services.units.resources.starts import StartProgress
from polity_cli.services.units.supervisor import inheritance
from polity_cli.services.units.supervisor.background_tasks import Task
from polity_cli.services.units.supervisor.inheritance import HandoverState, InheritedLease, InheritedRole
from polity_cli.services.units.supervisor.leases import lease_of
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.orders import AnyOrder, Replace
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.role_keeper import RoleKeeper
from polity_cli.services.units.supervisor.rules import request_rules
from polity_cli.services.units.supervisor.rules.decision import Decision, RuleState
from polity_cli.services.units.supervisor.rules.facts import OrderFacts
from polity_cli.services.units.supervisor.work_lock_manager import WorkLockManager
from polity_cli.system.clock import boottime_s, monotonic
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop


class SupervisorReload:
    def __init__(
        self, node: NodeParts, role: RoleKeeper, lock_manager: WorkLockManager, reporter: Reporter
    ) -> None:
        self._node = node
        self._role = role
        self._lock_manager = lock_manager
        self._reporter = reporter
        self._pending: OrderFacts | None = None

    # The old program

    def pending(self) -> OrderFacts | None:
        request = self._node.control.orders.pending
        if request is None:
            self._pending = None
        elif self._pending is None or self._pending.order is not request:
            self._pending = OrderFacts(request, boottime_s(), self._obstacle_to_restart(request))
        return self._pending

    def _obstacle_to_restart(self, request: AnyOrder) -> str:
        """Return why the resources could not restart with the new definition, or ""."""
        if not isinstance(request, Replace) or not request.restart_cause:
            return ""
        try:
            self._node.fences[Fence(request.fence or Fence.NONE)].timeout_s()
        except ValueError:
            return (
                "the running supervisor is too old for that fence; restore the previous definition, and run "
                "`polity service reload`"
            )
        except Unfit as error:
            return str(error)
        return ""

    @property
    def _reload_request(self) -> Replace:
        assert self._pending is not None
        assert isinstance(self._pending.order, Replace)
        return self._pending.order

    def prolonging(self) -> Task:
        request = self._reload_request
        held = [renewals for renewals in (self._role.renewals, self._lock_manager.renewals) if renewals]
        expiring_soon = [
            one for one in held if not request_rules.has_time_for(request, lease_of(one), boottime_s())
        ]

        def prolong(_: Stop) -> str:
            try:
                for renewals in expiring_soon:
                    inheritance.prolong(request, renewals)
            except PolityError as error:
                return str(error)
            return ""

        def on_result(error: str) -> None:
            if error and self._pending is not None and self._pending.order is request:
                self._pending = self._pending._replace(error=error)

        role = self._node.spec.role
        logger.debug(
            "%s: extending the lease, because the new program needs %.1f s to start", role, request.start_s
        )
        return Task(prolong, on_result)

    def replace_program(self, decision: Decision) -> None:
        """Execute the new program, with no gap in the node's report. Returns only after a failure."""
        handed_over = HandoverState(
            self._role_to_hand_over(decision), was_stopped=decision.state.mode is Mode.STOPPED
        )
        self._node.control.execute(self._reload_request, handed_over, self._reporter.descriptor)

    def _role_to_hand_over(self, decision: Decision) -> InheritedRole | None:
        if self._role.renewals is None:
            return None
        held = self._role.held
        voter_list = self._node.client.newest(held.voter_list)
        inherited_role = InheritedRole(
            held.node, held.spec.seat, voter_list, held.lock, InheritedLease.of(self._role.renewals)
        )
        if self._lock_manager.renewals is None:
            return inherited_role
        state = decision.state
        return inherited_role._replace(
            lock=InheritedLease.of(self._lock_manager.renewals),
            work_term=self._role.work_term,
            timeout_s=self._lock_manager.timeout_s,
            is_pinned=state.mode is Mode.PINNED,
            is_up=decision.status.phase is Phase.UP,
            marks=dict(state.progress.marks),
            readiness=state.readiness,
        )

    # The new program

    def inherit(self, state: RuleState, inherited: HandoverState) -> RuleState:
        """Renew what the old program has held, and return the state in which it has left off."""
        node = self._node
        inherited_role = inherited.holding
        if inherited_role is None:
            is_stop_unrecorded = inherited.was_stopped and not state.stopped_s
            return state._replace(stopped_s=monotonic()) if is_stop_unrecorded else state
        phase = Phase.UP if inherited_role.is_up else Phase.STARTING
        self._reporter.report_phase(
            phase, seat=inherited_role.role.name, term=inherited_role.role.tenure.term
        )
        self._reporter.describe(is_pinned=inherited_role.is_pinned)
        role = inherited_role.held(inherited_role.role, node.spec, node.client)
        self._role.inherit(role, inherited_role.work_term, is_pinned=inherited_role.is_pinned)
        if inherited_role.lock is None:
            return state._replace(mode=Mode.AWAITING_LOCK)
        self._lock_manager.use_fence(node.fence, inherited_role.timeout_s)
        spec = node.spec._replace(bounds=self._lock_manager.bounds, health=None)
        lock = inherited_role.held(inherited_role.lock, spec, node.client)
        self._lock_manager.hold(lock, is_inherited=True, is_pinned=inherited_role.is_pinned)
        assert inherited_role.readiness is not None
        mode = Mode.PINNED if inherited_role.is_pinned else Mode.RUNNING
        return state._replace(
            mode=mode,
            progress=self._progress_in(inherited_role),
            readiness=inherited_role.readiness,
            suspends_pause=disk_pins.suspends_pause(lock.tenure),
        )

    def _progress_in(self, inherited_role: InheritedRole) -> StartProgress:
        """Return the old program's start progress.

        Units that the new definition appends still need a start.
        """
        marks = inherited_role.marks
        assert marks is not None
        due = StartProgress.all_due(self._node.definition.units, monotonic())
        return StartProgress({unit: marks.get(unit, mark) for unit, mark in due.marks.items()})

"""Runs the main loop of a supervisor: observe, decide, act, report and sleep.

`rules/` makes the decisions. This thread enforces the deadlines, so it never waits for the voters or for
systemd. Any exception terminates the process, which makes systemd stop the units.
"""

from contextlib import closing
from functools import partial
from logging import INFO
from typing import assert_never

from polity_cli.core.wire.report import Phase, ShutdownNotice
from polity_cli.errors import Unfit
from polity_cli.roles.run.shutdown import SHUTDOWN_HINT
from polity_cli.services.units.resources.goals import ResourceGoal
from polity_cli.services.units.resources.starts import StartProgress
from polity_cli.services.units.supervisor.adoption import Adoption
from polity_cli.services.units.supervisor.background_tasks import BackgroundTasks, Task
from polity_cli.services.units.supervisor.change_watcher import ChangeWatcher
from polity_cli.services.units.supervisor.checks import Checks
from polity_cli.services.units.supervisor.double_mounts import DoubleMounts
from polity_cli.services.units.supervisor.eligibility import EligibilityChecker, problem_of
from polity_cli.services.units.supervisor.inheritance import HandoverState
from polity_cli.services.units.supervisor.kill_log import KillLog
from polity_cli.services.units.supervisor.leases import set_deadline
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.publisher import StatusPublisher
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.reload import SupervisorReload
from polity_cli.services.units.supervisor.role_keeper import RoleKeeper
from polity_cli.services.units.supervisor.rules.decide import decide
from polity_cli.services.units.supervisor.rules.decision import (
    BackgroundTask,
    Decision,
    RuleState,
    SupervisorStatus,
)
from polity_cli.services.units.supervisor.rules.ending import FOR_NEW_DEFINITION, FOR_PAUSE
from polity_cli.services.units.supervisor.rules.facts import EligibilityProblem, Facts
from polity_cli.services.units.supervisor.storage_keeper import StorageKeeper
from polity_cli.services.units.supervisor.supervisor_run import ServiceRun
from polity_cli.services.units.supervisor.timers import TimerSetter
from polity_cli.services.units.supervisor.work_lock_manager import WorkLockManager
from polity_cli.system.clock import boottime_s, monotonic
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_MODES_WITH_ACTIVE_RESOURCES = (Mode.RUNNING, Mode.PINNED, Mode.STOPPING, Mode.BLOCKED, Mode.LET_GO)


class Supervisor:
    def __init__(self, node: NodeParts) -> None:
        self._node = node
        self._publisher = StatusPublisher(node)
        self._reporter = self._publisher.reporter
        self._reporter.on_shutdown = node.waker.wake
        self._kill_log = KillLog(node, self._reporter)
        self._lock_manager = WorkLockManager(node, DoubleMounts(node, self._reporter))
        self._role = RoleKeeper(node, partial(ServiceRun, node, self._reporter, self._lock_manager))
        self._timers = TimerSetter(node, self._lock_manager)
        self._checks = Checks(node)
        self._change = ChangeWatcher(node)
        self._replacement = SupervisorReload(node, self._role, self._lock_manager, self._reporter)
        self._tasks = BackgroundTasks(node, self._task_of)
        self._adoption: Adoption | None = None
        self._state = RuleState(Mode.WITHDRAWING, boottime_s())
        self._storage = StorageKeeper(node, self._lock_manager)
        self._eligibility = EligibilityChecker(node, self._storage)
        self._error: Unfit | OSError | None = None
        """Why the latest decision could not be carried out."""

    def serve(self, inherited: HandoverState | None = None, *, adopts: bool = False) -> None:
        """Run until `ending` is set. Raises PolityError, for example if a resource cannot be stopped."""
        node = self._node
        node.control.orders.wake = node.waker.wake
        node.group.on_standby_snapshot = self._eligibility.wake_at_change
        node.control.start(self._publisher.on_reload_error)
        with node.ending.waking(node.waker.wake), closing(self._reporter), closing(self._role):
            node.inspector.begin(self._publisher.on_findings, node.ending)
            self._begin(inherited, adopts=adopts)
            self._kill_log.load()
            while (decision := self._step()).state.mode is not Mode.ENDED:
                self._checks.sleep_until(decision.wake_s)
            self._finish()

    def _step(self) -> Decision:
        shutdown, expires_s = self._reporter.shutdown_notice()
        facts = self._observe(shutdown)
        decision = decide(self._state, facts).waking_by(expires_s)
        for log_line in decision.log_lines:
            logger.log(log_line.level, "%s", log_line.text)
        self._enter(decision.state)
        if facts.resources.snapshot is not None:
            self._kill_log.record(facts.resources.snapshot.killed_s)
        self._act(decision)
        self._publisher.publish_findings(self._storage.condition())
        self._publisher.publish(decision, facts)
        self._change.follow(decision)
        self._tasks.keep(decision.tasks)
        self._answer(decision)
        return decision

    def _begin(self, inherited: HandoverState | None, *, adopts: bool) -> None:
        """Set the initial state. Except in a reload or adoption, leftover resources are stopped first."""
        node = self._node
        state = self._state = self._state._replace(stopped_s=node.group.recorded_stop_s())
        if inherited is not None:
            state = self._replacement.inherit(state, inherited)
        elif adopts:
            self._adoption = Adoption(node.spec)
            state = RuleState(
                Mode.ADOPTING, state.since_s, StartProgress.all_due(node.definition.units, monotonic())
            )
        self._enter(state)
        if state.stopped_s and self._role.renewals is None:
            self._reporter.report_phase(Phase.STOPPED)
        if inherited is not None or state.stopped_s:
            has_first_seat = self._role.renewals is not None and self._role.held.spec.seat == 1
            # Use the voters' spelling of the name.
            role = self._role.held.spec.role if has_first_seat else node.spec.role
            connect = partial(self._publisher.connect, role, has_replaced=inherited is not None)
            node.in_background("connect", connect)

    def _finish(self) -> None:
        self._kill_log.flush()
        ended = self._state.stopping.ended
        if not ended.may_run_on:
            self._node.group.tidy_up()
            self._storage.finish()
            return
        if self._role.renewals is not None:
            self._role.releasing(ended).work(Stop())
        raise Unfit(f"{self._node.definition.text} may still be running on this node")

    # Observe

    def _observe(self, shutdown: ShutdownNotice | None) -> Facts:
        """Gather the facts. Those that may take a moment come first, so that the deadlines are current."""
        node = self._node
        self._tasks.collect()
        eligibility_problem = self._eligibility_problem(shutdown)
        pending = self._replacement.pending()
        resources = node.group.facts()
        lock = self._lock_manager.facts(self._role.renewals if self._state.mode is Mode.RUNNING else None)
        return Facts(
            role=self._role.facts(),
            now_s=boottime_s(),
            spec=node.spec,
            definition=node.definition,
            must_end=node.ending.is_set(),
            resources=resources._replace(stop=self._storage.with_storage_release(resources.stop)),
            lock=lock,
            timers=self._timers.facts(),
            has_storage=self._storage.is_taken,
            busy=self._tasks.busy,
            passed_s=self._checks.passed_s,
            eligibility_problem=eligibility_problem,
            adoption=self._adoption.facts(lock.lease) if self._adoption else None,
            pending=pending,
            checks=self._checks.facts,
            change=self._change.facts(),
            shutdown=shutdown,
        )

    def _eligibility_problem(self, shutdown: ShutdownNotice | None) -> EligibilityProblem | None:
        """Return the failure that affects the active resources or, on a standby, would prevent a start."""
        if self._state.mode in _MODES_WITH_ACTIVE_RESOURCES:
            return problem_of(self._error) if self._error else self._storage.eligibility_problem()
        if shutdown is not None:
            return EligibilityProblem(shutdown.text, SHUTDOWN_HINT, is_excused=True)
        if eligibility_problem := self._eligibility.check(is_adopting=self._adoption is not None):
            return eligibility_problem
        if (
            BackgroundTask.TAKE_LOCK in self._tasks.busy
            and self._eligibility.timeout_s != self._lock_manager.timeout_s
        ):
            return EligibilityProblem("the timeout of the fence has changed")
        return None

    # Act

    def _enter(self, state: RuleState) -> None:
        if state.stopped_s != self._state.stopped_s:
            self._node.group.note_stop(state.stopped_s)
        if state.mode in _MODES_WITH_ACTIVE_RESOURCES:
            self._adoption = None
        self._state = state
        self._storage.follow(state.mode, is_adopting=self._adoption is not None)

    def _act(self, decision: Decision) -> None:
        """Apply the decision. If that fails while the service is running, the next decision stops it."""
        self._record_kill()
        self._error = None
        for renewals in (self._role.renewals, self._lock_manager.renewals):
            set_deadline(renewals, applies=decision.timers.has_deadline)
        try:
            self._timers.set(decision.timers)
            if decision.resources.goal is ResourceGoal.RUN:
                self._role.mark_role_active()
            self._node.group.apply(decision.resources, self._role.environment)
            if decision.checking is None or self._role.renewals is None:
                self._checks.close()
            else:
                self._checks.keep(decision.checking, self._role.renewals.holder, self._role.environment)
        except (Unfit, OSError) as error:
            if decision.state.mode is not Mode.RUNNING:
                raise
            self._error = error
            self._node.waker.wake()

    def _record_kill(self) -> None:
        removal = self._node.group.removal
        if removal is not None and removal.has_killed and not self._lock_manager.has_killed:
            self._lock_manager.has_killed = True
            self._kill_log.record(monotonic())

    def _answer(self, decision: Decision) -> None:
        if decision.answer is not None:
            self._node.control.orders.finish(decision.answer)
        elif decision.replaces and self._error is None:
            self._publisher.show(SupervisorStatus("replaces its program", level=INFO))
            self._replacement.replace_program(decision)
        else:
            return
        self._node.waker.wake()

    def _task_of(self, kind: BackgroundTask) -> Task:
        role = self._role
        lock_manager = self._lock_manager
        ended = self._state.stopping.ended
        match kind:
            case BackgroundTask.STAND:
                self._reporter.report_phase(Phase.STANDBY)
                return role.acquiring()
            case BackgroundTask.CHECK_ADOPTION:
                assert self._adoption is not None
                return Task(partial(self._adoption.check, self._node.client))
            case BackgroundTask.TAKE_LOCK:
                return lock_manager.taking(role.held.spec.role, self._eligibility.timeout_s)
            case BackgroundTask.RESUME_LOCK:
                return lock_manager.resuming()
            case BackgroundTask.RESTORE_LEASE:
                return lock_manager.restoring_lease()
            case BackgroundTask.READ_PIN:
                assert lock_manager.renewals is not None
                return self._publisher.reading_pin(role.held.spec.role, lock_manager.renewals.held)
            case BackgroundTask.REGAIN_ROLE:
                return role.regaining()
            case BackgroundTask.PROLONG:
                return self._replacement.prolonging()
            case BackgroundTask.EXTEND_STOP:
                return role.extending_stop()
            case BackgroundTask.NOTE_UNFIT:
                return Task(self._publisher.keep_unfit_note_current)
            case BackgroundTask.DROP_ROLE:
                return role.dropping(ended, to_pause=ended == FOR_PAUSE)
            case BackgroundTask.RELEASE_LOCK:
                return lock_manager.releasing(is_for_new_definition=ended == FOR_NEW_DEFINITION)
            case BackgroundTask.FREE_LOCKS:
                return lock_manager.freeing(self._publisher.withdraw_earlier_note)
            case BackgroundTask.RELEASE_ROLE:
                return role.releasing(ended, to_pause=ended == FOR_PAUSE)
            case BackgroundTask.AWAIT_POLITY:
                return lock_manager.awaiting_cluster()
            case BackgroundTask.AWAIT_UNPIN:
                return lock_manager.awaiting_unpin()
            case unknown:
                assert_never(unknown)

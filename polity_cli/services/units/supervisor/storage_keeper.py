"""Makes all storage calls for `--fence disk` in one thread, so that hung storage cannot delay a deadline."""

from concurrent.futures import Future
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from math import inf
from typing import NamedTuple

from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import Busy, NoQuorum, PolityError, Unfit
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units.resources.goals import StopFacts
from polity_cli.services.units.storage import registry
from polity_cli.services.units.storage.interface import Access, Condition, Storage
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.rules.decision import RETRY_S
from polity_cli.services.units.supervisor.rules.facts import EligibilityProblem
from polity_cli.services.units.supervisor.work_lock_manager import WorkLockManager
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_STORAGE_HINT = "check the storage, and this node's connection to it"
_NOT_RESPONDING = ServiceProblem(Effect.DOUBTFUL, "the storage is not responding", _STORAGE_HINT)


class _StorageGoal(Enum):
    LEAVE = auto()
    STAND_BY = auto()
    HOLD = auto()
    ASSIST_STOP = auto()
    RELEASE = auto()


class _StorageResult(NamedTuple):
    is_done: bool = False
    """Whether the storage was taken, or released."""
    condition: Condition = Condition()


class _StorageGoalPeriod:
    """A period with one storage goal. Results that arrive for an earlier period are ignored."""

    def __init__(self, goal: _StorageGoal, *, is_adopted: bool = False) -> None:
        self.goal = goal
        self.is_adopted = is_adopted
        self.over = Stop()
        self.access: Access | None = None
        self.result = _StorageResult()


class StorageKeeper:
    """Controls the storage thread. Only `finish` blocks. With any other fence, this class does nothing."""

    def __init__(self, node: NodeParts, lock_manager: WorkLockManager) -> None:
        self._node = node
        self._lock_manager = lock_manager
        self._is_needed = node.definition.fence == Fence.DISK
        self._storage: Storage | None = None
        self._period = _StorageGoalPeriod(_StorageGoal.LEAVE)
        self._thread: Future[None] | None = None
        self._called_s = inf
        """When the current storage call began."""
        self._standby_problem: ServiceProblem | None = None
        """The problem from the last standby check. It is kept during the cleanup that it triggers."""
        self._are_resources_stopped = False
        self._was_adopting = False

    # Observe

    @property
    def is_taken(self) -> bool:
        return not self._is_needed or (self._period.goal is _StorageGoal.HOLD and self._period.result.is_done)

    def condition(self) -> Condition:
        """Return the state to report.

        A holder's failure is added as a warning, since a pin keeps it running.
        """
        condition = self._period.result.condition
        problem = _NOT_RESPONDING if self._is_hung else condition.unfit
        if problem is None or self._period.goal is not _StorageGoal.HOLD:
            return condition
        return condition._replace(problems=(*condition.problems, problem._replace(effect=Effect.DOUBTFUL)))

    def eligibility_problem(self) -> EligibilityProblem | None:
        """Return why the node cannot be a standby or continue its term. This is thread-safe."""
        period = self._period
        holds = period.goal is _StorageGoal.HOLD
        problem = period.result.condition.unfit if holds else self._standby_problem
        is_running = holds and (period.result.is_done or period.is_adopted)
        if self._is_hung and not is_running:
            problem = _NOT_RESPONDING
        is_excused = (self._storage or Storage).predicts_failures
        return EligibilityProblem(problem.text, problem.hint, is_excused) if problem else None

    def with_storage_release(self, stop: StopFacts) -> StopFacts:
        """Return the progress of a stop, with the release of the storage as its last step."""
        self._are_resources_stopped = stop.is_gone
        needs_release = self._is_needed and (self._storage is None or self._storage.needs_release)
        result = self._period.result if self._period.goal is _StorageGoal.RELEASE else _StorageResult()
        if not (stop.is_gone and needs_release) or result.is_done:
            return stop
        if problem := _NOT_RESPONDING if self._is_hung else result.condition.unfit:
            return StopFacts(left=problem.text, is_under_way=False, is_stuck=True)
        return StopFacts(left="the storage is not yet released")

    @property
    def _is_hung(self) -> bool:
        return boottime_s() > self._called_s + (self._storage or Storage).wait_limit_s

    # Act

    def follow(self, mode: Mode, *, is_adopting: bool) -> None:
        """Set the storage thread's goal for this mode. Re-raises any exception that terminated the thread."""
        if not self._is_needed:
            return
        goal = _StorageGoal.LEAVE if is_adopting else self._goal_in(mode)
        if goal is not self._period.goal:
            self._begin_period(goal)
        self._was_adopting = is_adopting
        if self._thread is None:
            self._thread = self._node.in_background("storage", self._serve)
        elif self._thread.done():
            self._thread.result()

    def finish(self) -> None:
        """Prepare the storage for a system shutdown, after the loop has exited with all resources stopped."""
        if self._storage is not None and self._storage.needs_release and systemd.is_shutting_down():
            with suppress(PolityError, OSError):
                self._storage.prepare_shutdown()

    def _goal_in(self, mode: Mode) -> _StorageGoal:
        if mode in (Mode.RUNNING, Mode.PINNED):
            return _StorageGoal.HOLD
        if mode in (Mode.STOPPING, Mode.BLOCKED):
            return _StorageGoal.RELEASE if self._are_resources_stopped else _StorageGoal.ASSIST_STOP
        if mode in (Mode.LET_GO, Mode.ENDED, Mode.WITHDRAWING):
            return _StorageGoal.LEAVE
        return _StorageGoal.STAND_BY

    def _begin_period(self, goal: _StorageGoal) -> None:
        period = _StorageGoalPeriod(goal, is_adopted=self._was_adopting and goal is _StorageGoal.HOLD)
        if goal is _StorageGoal.HOLD:
            assert self._lock_manager.renewals is not None
            lock = self._lock_manager.renewals.held
            confirm_lock = partial(confirm, lock, period.over)
            period.access = Access(lock.client, lock.node, lock.tenure.term, confirm_lock, period.over)
            # If HOLD is the first goal, this program has inherited the storage in a reload.
            period.result = _StorageResult(is_done=self._thread is None)
        elif goal is _StorageGoal.STAND_BY:
            period.result = _StorageResult(condition=Condition(unfit=self._standby_problem))
        earlier = self._period
        self._period = period
        earlier.over.set()

    # The thread

    def _serve(self) -> None:
        while True:
            period = self._period
            self._called_s = boottime_s()
            result, pause_s = self._attempt(period)
            has_hung = self._is_hung
            self._called_s = inf
            for problem in result.condition.problems:
                if problem not in period.result.condition.problems and not period.over.is_set():
                    logger.warning("%s; %s", problem.text, problem.hint)
            if period.goal is _StorageGoal.STAND_BY:
                self._standby_problem = result.condition.unfit
            if result != period.result or has_hung:
                period.result = result
                self._node.waker.wake()
            period.over.wait(pause_s)

    def _attempt(self, period: _StorageGoalPeriod) -> tuple[_StorageResult, float]:
        """Make one call. Returns its result, and the time until the next."""
        pause_s = RETRY_S
        try:
            self._storage = self._storage or registry.storage_of(self._node.definition)
            return self._call(self._storage, period)
        except (Unfit, OSError) as error:
            hint = error.hint if isinstance(error, Unfit) else _STORAGE_HINT
            condition = Condition(unfit=ServiceProblem(Effect.UNFIT, str(error), hint))
            if self._storage is None and period.goal is _StorageGoal.HOLD and period.result.is_done:
                # Failing to look up the storage after a reload says nothing about the running service.
                condition = Condition(problems=(ServiceProblem(Effect.DOUBTFUL, str(error), hint),))
            if period.goal in (_StorageGoal.STAND_BY, _StorageGoal.HOLD):
                pause_s = (self._storage or Storage).check_s
        except PolityError as error:
            problem = ServiceProblem(
                Effect.DOUBTFUL, f"--fence disk is waiting for the voters: {error}", "see `polity status`"
            )
            condition = period.result.condition._replace(problems=(problem,))
        return period.result._replace(condition=condition), pause_s

    def _call(self, storage: Storage, period: _StorageGoalPeriod) -> tuple[_StorageResult, float]:
        client = self._node.client
        match period.goal:
            case _StorageGoal.STAND_BY:
                return _StorageResult(condition=storage.check_standby(client)), storage.check_s
            case _StorageGoal.HOLD:
                assert period.access is not None
                if period.result.is_done:
                    return _StorageResult(True, storage.check_holder(period.access)), storage.check_s
                storage.take(period.access, is_in_use=period.is_adopted)
                return _StorageResult(is_done=True), RETRY_S
            case _StorageGoal.ASSIST_STOP:
                if removal := self._node.group.removal:
                    storage.assist_stop(client, removal.silence)
                return _StorageResult(), RETRY_S
            case _StorageGoal.RELEASE:
                storage.release(client)
                return _StorageResult(is_done=True), inf
            case _StorageGoal.LEAVE:
                return _StorageResult(), inf


def confirm(lock: HeldRole, over: Stop) -> None:
    """Raise PolityError unless a quorum confirms that this node has held the lock without interruption.

    A later term on this node can only come from a pin or unpin, because the node does not acquire another
    lock before `over` is set.
    """
    try:
        with lock.session(QUERY_TIMEOUT_S, over) as session:
            tenure = session.tenure_of(lock.spec.role, deadline=Deadline(QUERY_TIMEOUT_S))
    except Unfit as error:
        raise NoQuorum(str(error)) from None
    if tenure.holder != lock.node or over.is_set():
        raise Busy(f"{lock.node} no longer holds the work lock (the permission to run the service)")

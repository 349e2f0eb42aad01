"""Defines the rules for ending a term, and for cleaning up a node that has none.

The order is always the same: stop the resources, verify the stop, disarm the fence, and only then release the
work lock and the role.
"""

import signal
from logging import ERROR, INFO
from math import inf

from polity_cli.core.consensus import endings
from polity_cli.core.wire.report import STEADY_S, Phase, ShutdownNotice
from polity_cli.roles.run import reasons
from polity_cli.roles.run.holding.runner import ROLE_LOST, UNHEALTHY
from polity_cli.roles.run.work import Ended
from polity_cli.services.units.definition import FAILED_STOP_S, SHUTDOWN_STOP_S
from polity_cli.services.units.resources import starts
from polity_cli.services.units.resources.goals import ResourceGoal, ResourceRequest
from polity_cli.services.units.resources.removal import BLOCKED_S
from polity_cli.services.units.resources.starts import StartProgress
from polity_cli.services.units.resources.states import has_no_stop_timeout, stop_began_s
from polity_cli.services.units.supervisor.orders import Unmanage
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.rules import deadlines, request_rules
from polity_cli.services.units.supervisor.rules.decision import (
    NO_TIMERS,
    RETRY_S,
    BackgroundTask,
    Decision,
    LogLine,
    RuleState,
    Stopping,
    SupervisorStatus,
    Timers,
    Transition,
)
from polity_cli.services.units.supervisor.rules.facts import Facts
from polity_cli.system.systemd import ActiveState

ASKED = Ended(0, stopped_by=signal.SIGTERM)
"""The result of a stop by an operator or a shutdown. The service does not count as finished."""
FOR_NEW_DEFINITION = ASKED._replace(stop_cause=endings.CHANGED)
FOR_QUORUM_SHUTDOWN = ASKED._replace(stop_cause=reasons.QUORUM_SHUTDOWN)
FOR_PAUSE = Ended(ROLE_LOST, lost="its pin has ended, and it is paused")
_WITHOUT_START = ASKED._replace(stop_cause=ASKED.reason)
SLOW_STOP_S = 90.0
"""Any stop that takes longer is reported. It is systemd's default limit."""
_RELEASE_ATTEMPTS_AT_EXIT = 2
"""How often an exiting supervisor tries to release the lock. The next supervisor tries again."""
_MAY_GET_LOCK = (BackgroundTask.TAKE_LOCK, BackgroundTask.RESUME_LOCK)
_BEFORE_RELEASING = (
    *_MAY_GET_LOCK,
    BackgroundTask.NOTE_UNFIT,
    BackgroundTask.DROP_ROLE,
    BackgroundTask.REGAIN_ROLE,
)


# Transitions into a stop


def lost(why: str) -> Ended:
    return Ended(ROLE_LOST, lost=why)


def clear(state: RuleState, facts: Facts, why: str, ended: Ended = _WITHOUT_START) -> Transition:
    """Stop any resources that are active although this process has not started them."""
    # An armed fence means that the previous supervisor died while running, so a reset is imminent.
    limit_s = 0 if facts.timers.is_armed else facts.spec.bounds.longest_s
    stopping = Stopping(ended, facts.now_s, facts.now_s + limit_s)
    return Transition(
        Mode.STOPPING, state._replace(stopping=stopping), f"stops any leftover resources, because {why}"
    )


def fail(state: RuleState, facts: Facts, why: str, failed_units: frozenset[str] = frozenset()) -> Transition:
    """Log a failure of the service, and begin to stop it."""
    role, _ = facts.leases
    log_line = LogLine(ERROR, f"{role.tenure.holder} is releasing {role.text}: {why}")
    return stop_work(state, facts, Ended(UNHEALTHY, unhealthy=why), why, log_line, failed_units=failed_units)


def stop_work(
    state: RuleState,
    facts: Facts,
    ended: Ended,
    why: str,
    *log_lines: LogLine,
    failed_units: frozenset[str] = frozenset(),
) -> Transition:
    """Begin to stop the service, which ends the term.

    The work lock keeps other supervisors waiting, so the units get their own stop timeouts. However, a plain
    service may have `polity run` standbys, which ignore the lock and wait only for the role's lease.
    """
    role, lock = facts.leases
    keeps_pin = state.mode is Mode.PINNED and not lock.lost
    uses_unit_timeouts = keeps_pin or not facts.definition.is_plain
    was_steady = facts.resources.now_s >= state.readiness.up_since_s + STEADY_S
    snapshot = facts.resources.snapshot
    has_planned_stop = snapshot is not None and snapshot.has_planned_stop
    has_only_follower_failed = bool(failed_units) and failed_units.isdisjoint(facts.definition.units)
    stopping = Stopping(
        ended,
        began_s=facts.now_s,
        kill_at_s=facts.now_s + facts.definition.wait_limit_s if uses_unit_timeouts else role.covered_until_s,
        may_last=not uses_unit_timeouts and (has_only_follower_failed or not ended.unhealthy),
        is_unhealthy=bool(facts.role.unhealthy) and not facts.definition.is_fenced,
        is_excused=was_steady or bool(facts.eligibility_problem and facts.eligibility_problem.is_excused),
        ends_work=not keeps_pin,
        is_for_order=ended == FOR_NEW_DEFINITION,
        is_planned=bool(facts.role.unhealthy or failed_units) and has_planned_stop,
        failed_units=failed_units,
    )
    progress = (
        state.progress if state.mode is Mode.RUNNING else StartProgress()
    )  # stops are not tracked while pinned
    state = state._replace(stopping=stopping, progress=progress)
    return Transition(Mode.STOPPING, state, f"stops the service, because {why}", log_lines)


def overdue_at_shutdown(state: RuleState, facts: Facts) -> Transition | None:
    """Take over a stop that delays this node's shutdown for too long. systemd may have no limit for it."""
    snapshot = facts.resources.snapshot
    if facts.shutdown is not ShutdownNotice.NODE or snapshot is None:
        return None
    for name, unit in snapshot.states.items():
        if unit["ActiveState"] != ActiveState.DEACTIVATING:
            continue
        stopping_s = facts.resources.now_s - stop_began_s(unit)
        why = f"{name} is delaying the shutdown"
        if stopping_s >= facts.definition.wait_limit_s:
            transition = stop_work(state, facts, ASKED, why)
            expired = transition.state.stopping._replace(kill_at_s=facts.now_s)
            return transition._replace(state=transition.state._replace(stopping=expired))
        is_unlimited = facts.definition.stop_timeout_s is None and has_no_stop_timeout(unit)
        if is_unlimited and stopping_s >= SHUTDOWN_STOP_S:
            return stop_work(state, facts, ASKED, why)
    return None


# The stop


def stopping(state: RuleState, facts: Facts) -> Decision | Transition:
    """Stop the resources, and report the service as blocked if that takes too long."""
    state = _after_last_snapshot(state, facts)
    stop = facts.resources.stop
    if stop.is_gone:
        return _begin_release(state)
    if facts.now_s >= state.stopping.began_s + (SLOW_STOP_S if stop.is_under_way else BLOCKED_S):
        return Transition(Mode.BLOCKED, _without_request(state), f"is blocked, because {stop.left}")
    return _continue_stop(
        state, facts, SupervisorStatus(f"stops {facts.definition.text}", _phase(state, facts))
    )


def blocked(state: RuleState, facts: Facts) -> Decision | Transition:
    """Keep retrying an overdue stop. The role is released, but the work lock is kept."""
    state = _after_last_snapshot(state, facts)
    stop = facts.resources.stop
    if stop.is_gone:
        return _begin_release(state)
    if facts.must_end and stop.is_stuck:
        state = _with_stop_result(state, state.stopping.ended._replace(may_run_on=True))
        return Transition(Mode.ENDED, state, "keeps the work lock, because a resource may still be active")
    text = f"blocked: {stop.left}"
    if stop.is_unchecked:
        status = SupervisorStatus(text, Phase.UNFIT, stop.left, ERROR, note=stop.left)
    else:
        status = SupervisorStatus(text, Phase.BLOCKED, stop.left, ERROR, note=reasons.STILL_HERE + stop.left)
    decision = _continue_stop(state, facts, status).with_task(BackgroundTask.NOTE_UNFIT)
    if facts.role.lease is not None and not facts.role.is_dropped:  # a held role would look healthy
        decision = decision.with_task(BackgroundTask.DROP_ROLE)
    return decision._replace(answer=f"it is {text}" if facts.pending else None)


def _after_last_snapshot(state: RuleState, facts: Facts) -> RuleState:
    """Record an operator's stop that came too close to the end of the term for earlier snapshots to show."""
    resources = facts.resources
    if resources.goal is not ResourceGoal.STOP or resources.snapshot is None or not state.progress.marks:
        return state
    stopped_s = max(state.stopped_s, starts.stopped_s(state.progress, resources.snapshot))
    return state._replace(stopped_s=stopped_s, progress=StartProgress())


def _begin_release(state: RuleState) -> Transition:
    if state.stopping.ends_work:
        return Transition(Mode.RELEASING, state, "releases the work lock, because all resources have stopped")
    return Transition(Mode.RELEASING, state, "releases its unpinned locks, because no resource is active")


def _continue_stop(state: RuleState, facts: Facts, status: SupervisorStatus) -> Decision:
    """Continue a stop: keep the lock, stop all units at once halfway to the limit, and kill at the limit."""
    now_s = facts.now_s
    lock = facts.lock.lease
    own_limit_s = max(state.stopping.kill_at_s, facts.role.stop_covered_s)
    kill_at_s = own_limit_s
    hurry_at_s = (state.stopping.began_s + kill_at_s) / 2
    if lock is not None and lock.has_deadline and facts.lock.lapses:
        kill_at_s = min(kill_at_s, lock.covered_until_s)
        hurry_at_s = min(hurry_at_s, (lock.deadline_s + kill_at_s) / 2)
    hurries = now_s >= hurry_at_s or facts.must_end  # at a shutdown, mounts wait for this process
    decision = Decision(
        state,
        status,
        deadlines.during_stop(lock, kill_at_s, now_s),
        ResourceRequest(
            ResourceGoal.STOP,
            is_unhealthy=state.stopping.is_unhealthy,
            hurries=hurries,
            kills=now_s >= kill_at_s,
            default_timeout_s=_default_timeout_s(state, facts),
            failed_units=state.stopping.failed_units
            if facts.definition.stop_timeout_s is None
            else frozenset(),
        ),
        wake_s=min(at_s for at_s in (hurry_at_s, kill_at_s, now_s + RETRY_S) if at_s > now_s),
    )
    if (lock is None or lock.lost) and BackgroundTask.TAKE_LOCK not in facts.busy:
        decision = decision.with_task(BackgroundTask.RESUME_LOCK)
    if state.stopping.may_last and now_s < own_limit_s:
        decision = decision.with_task(BackgroundTask.EXTEND_STOP)
    return decision


def _default_timeout_s(state: RuleState, facts: Facts) -> float:
    """Return the stop timeout for units without one. A failed server may never manage to shut down."""
    if facts.definition.stop_timeout_s is not None:
        return inf
    if state.stopping.ended.unhealthy and not state.stopping.is_planned:
        # A unit that has not failed may be saving its data, or it may hang and have caused the crash.
        return SHUTDOWN_STOP_S if state.stopping.failed_units else FAILED_STOP_S
    return SHUTDOWN_STOP_S if facts.shutdown is ShutdownNotice.NODE else inf


# After the stop


def releasing(state: RuleState, facts: Facts) -> Decision | Transition:
    """Release the work lock and the role after a verified stop, and choose the next mode."""
    if facts.role.lease is None and BackgroundTask.FREE_LOCKS not in facts.busy and facts.stray:
        return clear(state, facts, facts.stray)
    if state.stopping.is_for_order and not facts.lock.is_owed and _can_hand_over(state, facts):
        return Transition(
            Mode.HANDING_OVER, state, "keeps the role, because the service restarts with its new definition"
        )
    status = SupervisorStatus(f"has stopped {facts.definition.text}", _phase(state, facts))
    if facts.lock.failures:
        status = status._replace(text=f"waits for the voters: {facts.lock.news}", level=INFO)
    idle_decision = Decision(state, status, NO_TIMERS, ResourceRequest(ResourceGoal.MONITOR))
    if decision := _release_lock_then_role(idle_decision, facts):
        is_stalled = facts.lock.failures and facts.role.lease is None and not facts.must_end
        return request_rules.handle_request_while_idle(decision, facts) if is_stalled else decision
    state = RuleState(state.mode, facts.now_s, stopped_s=state.stopped_s)
    if facts.must_end:
        return Transition(Mode.ENDED, state, "exits, because it was asked to")
    if facts.pending:
        return request_rules.handle_request_while_idle(idle_decision, facts)
    if state.stopped_s:
        return Transition(Mode.STOPPED, state, "is not a standby, because an operator stopped a unit")
    return Transition(Mode.UNFIT, state, "checks its eligibility, because no resource is active")


def handing_over(state: RuleState, facts: Facts) -> Decision | Transition:
    """Keep the role for the new program, which restarts the service with its new definition."""
    if not _can_hand_over(state, facts):
        return Transition(
            Mode.RELEASING, state, "releases the role, because it cannot pass it to the new supervisor"
        )
    status = SupervisorStatus(f"has stopped {facts.definition.text}", Phase.STOPPING)
    return request_rules.handle_request_while_idle(
        Decision(state, status, NO_TIMERS, ResourceRequest(ResourceGoal.MONITOR)), facts
    )


def let_go(state: RuleState, facts: Facts) -> Decision | Transition:
    """Release lock and role, and leave the resources running until `polity service remove` finishes."""
    text = f"has let go of {facts.definition.text}, which keeps running"
    why = "`polity service remove --keep-running` has not finished"
    if facts.change is not None and facts.change.is_adoption:
        why = "the service runs unmanaged there, because `polity service add` is undoing its adoption"
    idle_decision = Decision(
        state, SupervisorStatus(text, Phase.UNFIT, why, INFO), NO_TIMERS, ResourceRequest(ResourceGoal.LET_GO)
    )
    release_step = _release_lock_then_role(idle_decision, facts)
    if release_step is None and facts.must_end:
        return Transition(Mode.ENDED, state, "exits, because it was asked to")
    decision = release_step or idle_decision
    if facts.role.lease is not None:
        return decision._replace(status=SupervisorStatus(text, Phase.STOPPING))
    if facts.pending is None:
        return decision
    return decision._replace(answer="" if isinstance(facts.pending.order, Unmanage) else why)


def ended(state: RuleState, facts: Facts) -> Decision:
    """Exit without changing the fence. Forget an operator's stop, so that a new supervisor is a standby."""
    text = f"blocked: {facts.resources.stop.left}" if state.stopping.ended.may_run_on else "has ended"
    return Decision(state._replace(stopped_s=0.0), SupervisorStatus(text), Timers())


def _release_lock_then_role(decision: Decision, facts: Facts) -> Decision | None:
    """Release the lock and then the role, even if the first step fails. Return None when both are done."""
    lock = facts.lock
    if any(task in facts.busy for task in _BEFORE_RELEASING):
        return decision
    if lock.is_owed and not lock.failures:
        ends_work = decision.state.stopping.ends_work
        return decision.with_task(BackgroundTask.RELEASE_LOCK if ends_work else BackgroundTask.FREE_LOCKS)
    if facts.role.lease is not None:
        return decision.with_task(BackgroundTask.RELEASE_ROLE)
    if lock.is_owed and not (facts.must_end and lock.failures >= _RELEASE_ATTEMPTS_AT_EXIT):
        return decision.with_task(BackgroundTask.FREE_LOCKS)
    return None


def _can_hand_over(state: RuleState, facts: Facts) -> bool:
    role = facts.role.lease
    if role is None or role.lost or BackgroundTask.RELEASE_ROLE in facts.busy:
        return False
    if facts.pending is None or facts.pending.error:
        return False
    return not (facts.must_end or state.stopped_s or request_rules.loses_seat(facts))


def _phase(state: RuleState, facts: Facts) -> Phase:
    return Phase.STOPPED if state.stopped_s and facts.role.lease is None else Phase.STOPPING


def _with_stop_result(state: RuleState, ended: Ended) -> RuleState:
    return state._replace(stopping=state.stopping._replace(ended=ended))


def _without_request(state: RuleState) -> RuleState:
    return state._replace(stopping=state.stopping._replace(is_for_order=False))

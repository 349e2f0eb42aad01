"""Defines the rules for RUNNING and PINNED, the two modes in which the resources may run.

A pin (`roles/run/pins.py`) is a tenure of the work lock, and PINNED means that it has taken effect on this
node. After an unpin, the node first restarts its timers, and only then proposes a lock that can expire.
"""

from logging import INFO, WARNING
from math import inf

from polity_cli.core.consensus import endings
from polity_cli.core.wire.report import Phase, ShutdownNotice
from polity_cli.roles.run import disk_pins
from polity_cli.services.units.resources import starts
from polity_cli.services.units.resources.goals import ResourceGoal, ResourceRequest
from polity_cli.services.units.resources.starts import Stage, StartProgress, StartStep
from polity_cli.services.units.resources.unit_verdicts import UnitEnding
from polity_cli.services.units.supervisor.orders import Replace, StepDown, Unmanage
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.rules import changes, deadlines, ending, request_rules
from polity_cli.services.units.supervisor.rules.decision import (
    BackgroundTask,
    Decision,
    HealthCheckPlan,
    LogLine,
    Readiness,
    RuleState,
    Stopping,
    SupervisorStatus,
    Timers,
    Transition,
)
from polity_cli.services.units.supervisor.rules.facts import Facts, LeaseFacts

_TIMERS_POLL_S = 0.02
"""How often to check whether the addresses are renewed, and to repeat what systemd has refused."""


def begin(state: RuleState, facts: Facts) -> Transition:
    """Start running the service, now that this node holds both the role and the work lock."""
    role, lock = facts.leases
    now_s = facts.resources.now_s
    progress = state.progress if facts.adoption else StartProgress.all_due(facts.definition.units, now_s)
    action = f"{'adopts' if facts.adoption else 'starts'} {facts.definition.text}"
    progress = progress._replace(is_preparing_pin=lock.tenure.is_pinned and not facts.adoption)
    if disk_pins.is_disk_pin(lock.tenure):
        action = "only mounts its disk, because it is pinned"
        for unit in facts.definition.disk_layers:
            progress = progress.marked(unit, Stage.WANTED, now_s)
    return Transition(
        Mode.PINNED if lock.tenure.is_pinned else Mode.RUNNING,
        RuleState(state.mode, facts.now_s, progress, Readiness(changed_s=now_s)),
        f"may start, because it has the work lock (term {lock.tenure.term})",
        (LogLine(INFO, f"{role.tenure.holder} holds {role.text}, and {action}"),),
    )


def running(state: RuleState, facts: Facts) -> Decision | Transition:
    """Start and monitor the resources, and stop them after a failure or the loss of a lease."""
    role, lock = facts.leases
    step = StartStep(state.progress)
    is_rolling_back = changes.is_rolling_back(facts)
    if facts.resources.snapshot is not None and facts.resources.is_current and not is_rolling_back:
        step = starts.next_step(state.progress, facts.resources.snapshot, facts.resources)
        state = state._replace(stopped_s=starts.stopped_s(step.progress, facts.resources.snapshot))
    if rollback_cause := changes.failure_to_roll_back(facts, step):
        step = changes.step_during_rollback(step.progress, facts)
    if transition := _stop_if_lost_or_exiting(state, facts):
        return transition
    if facts.role.unhealthy and not rollback_cause:
        return ending.fail(state, facts, facts.role.unhealthy)
    if facts.eligibility_problem:
        return ending.fail(state, facts, facts.eligibility_problem.why)
    if lock.tenure.is_pinned:
        why = "suspends its deadline, because a quorum has confirmed the pin"
        log_lines = (LogLine(INFO, f"{role.name} is pinned"),)
        return Transition(Mode.PINNED, state._replace(stopped_s=0.0), why, log_lines)
    if step.end is not None and step.end.ending is UnitEnding.STOPPED:
        return ending.stop_work(state, facts, ending.ASKED, "an operator stopped a unit")
    if step.end is not None:
        failed_units = _failed_units(step.end.unit, state.readiness, facts)
        state = state._replace(readiness=_readiness(state.readiness, step, facts))
        return ending.fail(state, facts, step.end.why, failed_units)
    # When its own node shuts down, systemd stops the service, in order with the other units.
    if facts.shutdown is ShutdownNotice.QUORUM:
        why = facts.shutdown.text
        line = LogLine(WARNING, f"stopping {facts.definition.text} while there is still a quorum: {why}")
        return ending.stop_work(state, facts, ending.FOR_QUORUM_SHUTDOWN, why, line)
    timers = deadlines.at_work(role, lock)
    lacks_lease = facts.lock.lapses and not lock.tenure.kind.expires
    decision = _build_decision(state, facts, step, timers, is_settled=not lacks_lease).waking_by(
        timers.systemd_deadline_s
    )
    decision = decision._replace(rolls_back=rollback_cause)
    if facts.shutdown is ShutdownNotice.NODE:
        # A server that is saving its data fails its health check, and would be killed for that.
        decision = decision._replace(checking=None)
    snapshot = facts.resources.snapshot
    if snapshot is not None and starts.is_stopped_for_job(step.progress, snapshot):
        decision = decision._replace(
            checking=None, status=decision.status._replace(is_down=snapshot.is_stopped)
        )
    if not lacks_lease:
        return _handle_pending_request(decision, facts)
    # Requests must wait, because the lock's next term would cancel a lease extended for a reload.
    is_safe = facts.timers.in_force == timers or BackgroundTask.RESTORE_LEASE in facts.busy
    return decision.with_task(BackgroundTask.RESTORE_LEASE) if is_safe else decision


def pinned(state: RuleState, facts: Facts) -> Decision | Transition:
    """Keep the service on this node without a deadline until the pin ends."""
    role, lock = facts.leases
    if transition := _stop_if_lost_or_exiting(state, facts):
        return transition
    begins_block = disk_pins.blocks_starts(lock.tenure) and not state.blocks_starts
    if lock.tenure.is_pinned:
        state = state._replace(
            suspends_pause=disk_pins.suspends_pause(lock.tenure),
            blocks_starts=disk_pins.blocks_starts(lock.tenure),
        )
    elif state.suspends_pause or (role.other_tenure and role.other_tenure.is_paused):
        # This stop needs no deadline, because the lock still cannot expire.
        log_line = LogLine(INFO, f"{role.name} is no longer pinned, and is paused again")
        return ending.stop_work(state, facts, ending.FOR_PAUSE, "the role is paused", log_line)
    timers = deadlines.under_pin(lock, facts.now_s)
    if _may_unpin(role, lock):
        timers = timers._replace(fence_s=lock.deadline_s)
        if facts.timers.is_armed:
            due = state._replace(
                progress=starts.after_pin(facts.definition, facts.resources.now_s), blocks_starts=False
            )
            why = "has a deadline again, because a quorum has confirmed the unpin"
            return Transition(Mode.RUNNING, due, why, (LogLine(INFO, f"{role.name} is no longer pinned"),))
    step = StartStep(state.progress)
    if facts.resources.snapshot is not None and facts.resources.is_current:
        step = starts.next_pinned_step(
            state.progress, facts.resources.snapshot, facts.resources.now_s, blocks_starts=state.blocks_starts
        )
    if state.blocks_starts or step.progress.is_preparing_pin:
        step = step._replace(request=step.request._replace(blocks_starts=True, looks_again=begins_block))
    if _may_unpin(role, lock) and facts.timers.wanted != timers:
        # An older snapshot could still show a unit that an operator stopped during the pin as running.
        step = step._replace(request=step.request._replace(looks_again=True))
    # Only a snapshot from after the block proves that no service has started.
    decision = _build_decision(
        state, facts, step, timers, is_settled=lock.tenure.is_pinned and not begins_block
    )
    if lock.tenure.is_pinned:
        decision = decision.with_task(BackgroundTask.READ_PIN)
    if role.other_tenure and not role.other_tenure.is_paused:
        decision = decision.with_task(BackgroundTask.REGAIN_ROLE)
    return _handle_pending_request(decision.waking_by(deadlines.next_renewal_s(lock, facts.now_s)), facts)


def _failed_units(unit: str, readiness: Readiness, facts: Facts) -> frozenset[str]:
    """Return the units that share the failure of `unit`, or none if the whole group may have failed."""
    snapshot = facts.resources.snapshot
    assert snapshot is not None
    were_checks_failing = facts.checks.failures > 0 and readiness.passed_s >= readiness.changed_s
    if were_checks_failing or unit in facts.definition.disk_layers:
        return frozenset()
    return snapshot.affected_by_failure(unit)


def _may_unpin(role: LeaseFacts, lock: LeaseFacts) -> bool:
    """Return whether the pin has ended, and both leases are fresh enough to enforce the deadline again."""
    return not lock.tenure.is_pinned and lock.is_fresh and role.is_fresh and role.other_tenure is None


def _stop_if_lost_or_exiting(state: RuleState, facts: Facts) -> Transition | None:
    role, lock = facts.leases
    if why := role.lost or (lock.lost and endings.LOCK_LOST + lock.lost):
        text = f"{role.tenure.holder} has lost {role.text}: {why}. Stopping {facts.definition.text}"
        return ending.stop_work(state, facts, ending.lost(why), why, LogLine(WARNING, text))
    if facts.must_end:
        return ending.stop_work(state, facts, ending.ASKED, "the supervisor is exiting")
    return ending.overdue_at_shutdown(state, facts)


def _build_decision(
    state: RuleState, facts: Facts, step: StartStep, timers: Timers, *, is_settled: bool
) -> Decision:
    """Build the decision for a start step. `is_settled` means that the mode matches the lock's tenure."""
    _, lock = facts.leases
    resources = facts.resources
    are_timers_set = facts.timers.in_force == timers
    has_permit = resources.goal is ResourceGoal.RUN or (are_timers_set and facts.has_storage)
    readiness = _readiness(state.readiness, step, facts)
    status = _status(state._replace(progress=step.progress), readiness, facts)
    has_restarted = readiness.changed_s > state.readiness.changed_s
    if status.phase is Phase.UP:
        readiness = readiness._replace(up_since_s=min(readiness.up_since_s, resources.now_s))
    state = state._replace(progress=step.progress, readiness=readiness)
    if is_settled and are_timers_set and (resources.is_current or resources.is_silent):
        state = state._replace(lock_term=lock.tenure.term)
    since_s = min((mark.since_s for mark in step.progress.marks.values()), default=0.0)
    decision = Decision(
        state,
        status,
        timers,
        resources=step.request._replace(since_s=since_s) if has_permit else ResourceRequest(),
        checking=_health_check_plan(readiness, facts) if has_permit and state.mode is Mode.RUNNING else None,
        log_lines=(LogLine(WARNING, step.warning),) if step.warning else (),
    )
    if has_restarted or (state.lock_term != lock.tenure.term and facts.timers.wanted != timers):
        return decision.waking_by(facts.now_s)
    if facts.timers.wanted == timers and not are_timers_set:
        return decision.waking_by(facts.now_s + _TIMERS_POLL_S)
    return decision


def _readiness(earlier: Readiness, step: StartStep, facts: Facts) -> Readiness:
    """Derive the start period from when each unit last started, even if polity did not start it."""
    snapshot = facts.resources.snapshot
    if snapshot is None:
        return earlier
    asked_s = facts.resources.now_s if step.request.starts else 0.0
    started_s = max(earlier.started_s, asked_s, snapshot.latest_s("Condition", "ActiveEnter"))
    # A restart begins with a stop, during which the checks fail already.
    changed_s = max(earlier.changed_s, started_s, snapshot.latest_s("ActiveExit"))
    passed_s = changed_s if facts.spec.health is None else max(earlier.passed_s, facts.passed_s)
    up_since_s = earlier.up_since_s if started_s == earlier.started_s else inf
    return Readiness(changed_s, passed_s, started_s, up_since_s)


def _health_check_plan(readiness: Readiness, facts: Facts) -> HealthCheckPlan:
    may_count = facts.resources.is_current or facts.resources.is_silent
    has_passed = readiness.passed_s >= readiness.changed_s
    snapshot = facts.resources.snapshot
    is_all_started = snapshot is not None and not snapshot.why_not_up and facts.resources.are_addresses_set
    probes = is_all_started and (not has_passed or facts.change is not None)
    return HealthCheckPlan(readiness.changed_s, has_passed, may_count, probes)


def _status(state: RuleState, readiness: Readiness, facts: Facts) -> SupervisorStatus:
    role, _ = facts.leases
    snapshot = facts.resources.snapshot
    text = f"runs {facts.definition.text} for {role.text}"
    if state.mode is Mode.PINNED:
        text += ", pinned with --no-start" if state.blocks_starts else ", pinned"
    first_layer = next(iter(facts.definition.disk_layers), "")
    if not facts.has_storage:
        return SupervisorStatus(
            text,
            Phase.STARTING,
            "this node does not have exclusive access to the disk yet",
            missing_layer=first_layer,
        )
    if facts.resources.is_silent:
        return SupervisorStatus(
            text, Phase.STARTING, "systemd is not reporting the state of the units", missing_layer=first_layer
        )
    if snapshot is None:
        return SupervisorStatus(text)
    why = snapshot.why_not_up or _why_not_ready(state, readiness, facts)
    is_at_rest = all(mark.stage is Stage.DUE for mark in state.progress.marks.values())
    return SupervisorStatus(
        text,
        Phase.STARTING if why else Phase.UP,
        why,
        without_mount=snapshot.without_mount,
        is_down=state.mode is Mode.PINNED
        and is_at_rest
        and snapshot.is_stopped
        and not snapshot.without_mount,
        missing_layer=snapshot.missing_layer if state.mode is Mode.PINNED else "",
    )


def _why_not_ready(state: RuleState, readiness: Readiness, facts: Facts) -> str:
    """Return why the service is not up although all its units are running, or ""."""
    if not facts.resources.are_addresses_set:
        return "a virtual IP is not assigned"
    if readiness.changed_s > state.readiness.changed_s:  # a restart may be over between two snapshots
        return "a unit was restarted"
    if state.mode is Mode.RUNNING and readiness.passed_s < readiness.changed_s:
        return facts.checks.last_failure or "no health check has passed since the latest start"
    return ""


def _handle_pending_request(decision: Decision, facts: Facts) -> Decision | Transition:
    """Handle a pending request, but not during a start that the next program would not know about."""
    request = decision.resources
    if facts.pending is None or not facts.resources.is_current or request.starts or request.looks_again:
        return decision
    state = decision.state
    if state.progress.is_preparing_pin:
        return decision
    order, _, error = facts.pending
    if not isinstance(order, Replace):
        cause = "the service is being removed"
    else:
        cause = "--max is lower" if request_rules.loses_seat(facts) else order.restart_cause
    if not cause:
        return request_rules.replacing(decision, facts, *facts.leases)
    if state.mode is Mode.PINNED:
        error = f"{facts.spec.role} is pinned to this node, so polity will not move or stop it"
    if error:
        return decision._replace(answer=error)
    if isinstance(order, StepDown):
        return ending.stop_work(state._replace(stopped_s=facts.resources.now_s), facts, ending.ASKED, cause)
    if isinstance(order, Unmanage):
        stopping = Stopping(
            ending.ASKED._replace(stop_cause=endings.REMOVED), ends_work=True, is_for_order=True
        )
        return Transition(
            Mode.LET_GO, state._replace(stopping=stopping), f"stops managing the units, because {cause}"
        )
    log_line = LogLine(INFO, f"stopping {facts.definition.text}, because {cause}")
    return ending.stop_work(state, facts, ending.FOR_NEW_DEFINITION, cause, log_line)

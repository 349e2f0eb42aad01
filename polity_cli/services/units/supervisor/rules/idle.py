"""Defines the rules for the modes before a term.

A node is a standby only while none of the service's resources is active on it, and it is able to run them.
"""

from logging import INFO, WARNING

from polity_cli.core.wire.report import Phase
from polity_cli.services.units.resources.goals import ResourceGoal, ResourceRequest
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.rules import ending, request_rules, working
from polity_cli.services.units.supervisor.rules.decision import (
    NO_TIMERS,
    RETRY_S,
    BackgroundTask,
    Decision,
    LogLine,
    RuleState,
    SupervisorStatus,
    Timers,
    Transition,
)
from polity_cli.services.units.supervisor.rules.facts import Facts


def after_manual_start(state: RuleState, facts: Facts) -> RuleState:
    """Forget an operator's stop once anything has tried to start one of the services."""
    standby_snapshot = facts.resources.standby_snapshot
    if standby_snapshot is not None and 0 < state.stopped_s < standby_snapshot.tried_s:
        return state._replace(stopped_s=0.0)
    return state


def stopped(state: RuleState, facts: Facts) -> Decision | Transition:
    """Wait after an operator's stop, until something tries to start the service again."""
    if transition := _exit_or_clean_up(state, facts):
        return transition
    if not state.stopped_s:
        return Transition(Mode.UNFIT, state, "checks its eligibility, because a unit was asked to start")
    until = "until `systemctl start` or a boot"
    text = f"{facts.definition.text} was stopped, so this node does not stand by {until}"
    warn_at_s = state.since_s + RETRY_S  # a shutdown needs no warning
    if facts.now_s < warn_at_s:
        decision = _monitoring(state, facts, SupervisorStatus(text, Phase.STOPPED)).waking_by(warn_at_s)
    else:
        decision = _monitoring(state, facts, SupervisorStatus(text, Phase.STOPPED, level=WARNING))
    return request_rules.handle_request_while_idle(decision, facts)


def unfit(state: RuleState, facts: Facts) -> Decision | Transition:
    """Report why this node is not eligible, and become a standby once it is."""
    if transition := _exit_or_clean_up(state, facts):
        return transition
    if eligibility_problem := facts.eligibility_problem:
        text = f"does not stand by: {eligibility_problem.why}; {eligibility_problem.hint}"
        status = SupervisorStatus(
            text, Phase.UNFIT, eligibility_problem.why, WARNING, note=eligibility_problem.why
        )
        decision = _monitoring(state, facts, status).with_task(BackgroundTask.NOTE_UNFIT)
    elif BackgroundTask.NOTE_UNFIT in facts.busy:
        return Transition(
            Mode.RELEASING, state, "withdraws its `unfit` note, because the node is eligible again"
        )
    elif facts.pending:
        return Transition(Mode.RELEASING, state, "is not a standby yet, because a request is pending")
    else:
        return Transition(
            Mode.STANDING_BY,
            state,
            "becomes a standby, because no resource is active and the node is eligible",
        )
    return request_rules.handle_request_while_idle(decision, facts)


def standing_by(state: RuleState, facts: Facts) -> Decision | Transition:
    """Request the role until this node wins it or has to withdraw."""
    if facts.role.lease is not None:
        return Transition(Mode.AWAITING_LOCK, state, "waits for the work lock, because it has the role")
    if why := _why_withdraw(facts):
        return Transition(Mode.WITHDRAWING, state, f"stops standing by, because {why}")
    text = facts.role.news or f"requests the role {facts.spec.role}"
    return _monitoring(state, facts, SupervisorStatus(text)).with_task(BackgroundTask.STAND)


def adopting(state: RuleState, facts: Facts) -> Decision | Transition:
    """Request the role for resources that are already running, without stopping them."""
    assert facts.adoption is not None
    if facts.role.lease is not None:
        return Transition(Mode.AWAITING_LOCK, state, "waits for the work lock, because it has the role")
    if facts.must_end or facts.adoption.obstacle:
        return Transition(Mode.WITHDRAWING, state, "abandons the adoption", _adoption_failure_log(facts))
    status = SupervisorStatus(f"adopts {facts.definition.text}")
    decision = Decision(state, status, Timers(), tasks=(BackgroundTask.CHECK_ADOPTION,))
    is_ready = facts.adoption.is_checked and not facts.eligibility_problem
    return decision.with_task(BackgroundTask.STAND) if is_ready else decision


def withdrawing(state: RuleState, facts: Facts) -> Decision | Transition:
    """Wait for the request for the role to end, and then stop any leftover resources."""
    if BackgroundTask.STAND in facts.busy:
        return Decision(state, SupervisorStatus("stops standing by"), Timers())
    return ending.clear(state, facts, "it has not started the service")


def awaiting_lock(state: RuleState, facts: Facts) -> Decision | Transition:
    """Hold the role, and start the service once this node also has the work lock."""
    role = facts.role.lease
    assert role is not None
    if role.lost:
        return ending.clear(state, facts, role.lost, ending.lost(role.lost))
    if facts.must_end:
        return ending.clear(state, facts, "the supervisor is exiting", ending.ASKED)
    if facts.adoption and facts.adoption.obstacle:
        return ending.clear(state, facts, "it cannot adopt")._replace(log_lines=_adoption_failure_log(facts))
    if why := facts.stray or (facts.eligibility_problem and facts.eligibility_problem.why):
        return ending.clear(state, facts, why)
    if request_rules.loses_seat(facts):
        return ending.clear(state, facts, "--max is lower", ending.FOR_NEW_DEFINITION)
    if facts.lock.lease is not None:
        return working.begin(state, facts)
    status = SupervisorStatus(f"holds {role.text}, and waits for the work lock", Phase.STARTING)
    if facts.lock.news:
        status = SupervisorStatus(f"holds {role.text}, but {facts.lock.news}", Phase.STARTING, level=INFO)
    if facts.adoption:
        tasks = (BackgroundTask.TAKE_LOCK, BackgroundTask.CHECK_ADOPTION)
        return Decision(state, status, Timers(), tasks=tasks, wake_s=role.deadline_s)
    decision = _monitoring(state, facts, status).with_task(BackgroundTask.TAKE_LOCK)
    return request_rules.handle_request_while_idle(decision.waking_by(role.deadline_s), facts)


def _monitoring(state: RuleState, facts: Facts, status: SupervisorStatus) -> Decision:
    decision = Decision(state, status, NO_TIMERS, ResourceRequest(ResourceGoal.MONITOR))
    if facts.lock.lacks_polity:
        return decision.with_task(BackgroundTask.AWAIT_POLITY)
    return decision.with_task(BackgroundTask.AWAIT_UNPIN) if facts.lock.is_kept_for_pin else decision


def _exit_or_clean_up(state: RuleState, facts: Facts) -> Transition | None:
    if why := _why_clean_up(facts):
        return ending.clear(state, facts, why)
    if facts.must_end and BackgroundTask.NOTE_UNFIT in facts.busy:
        return Transition(Mode.RELEASING, state, "withdraws its `unfit` note, because it is exiting")
    if facts.must_end:
        return Transition(Mode.ENDED, state, "exits, because it was asked to")
    return None


def _why_clean_up(facts: Facts) -> str:
    return "it may have a work lock to release" if facts.lock.is_owed else facts.stray


def _why_withdraw(facts: Facts) -> str:
    if facts.must_end:
        return "the supervisor is exiting"
    if facts.eligibility_problem:
        return facts.eligibility_problem.why
    if facts.pending and not facts.role.has_won:
        return "a request is pending"
    return _why_clean_up(facts)


def _adoption_failure_log(facts: Facts) -> tuple[LogLine, ...]:
    if facts.adoption is None or not facts.adoption.obstacle:
        return ()
    return (LogLine(WARNING, f"cannot adopt {facts.definition.text}: {facts.adoption.obstacle}"),)

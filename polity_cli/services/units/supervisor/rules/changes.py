"""Decides whether a change to a running service is kept or rolled back (see `units/pending_change.py`).

While a change is pending, a failed unit or health check causes a rollback instead of a failover. Nothing else
is suspended: a lost lease, a fault of the fence or storage, and a shutdown still stop the service at once.

The supervisor never undoes an adoption. It only waits for `polity service add` to do that, and the adoption
is final once that command has exited.
"""

from math import inf

from polity_cli.core.wire.report import STEADY_S, Phase
from polity_cli.services.units.resources.starts import Stage, StartProgress, StartStep
from polity_cli.services.units.resources.unit_verdicts import UnitEnding
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.rules.decision import Decision
from polity_cli.services.units.supervisor.rules.facts import Facts

ROLLBACK_LIMIT_S = 60.0
"""A rollback that hangs delays a failover by at most this long."""
_SHORTEST_SLEEP_S = 0.01


def is_rolling_back(facts: Facts) -> bool:
    """Return whether a rollback is in progress, and still worth waiting for."""
    change = facts.change
    return change is not None and bool(change.failure) and facts.now_s < change.since_s + ROLLBACK_LIMIT_S


def failure_to_roll_back(facts: Facts, step: StartStep) -> str:
    """Return the failure that a rollback handles while the service keeps its role, or ""."""
    change = facts.change
    if change is None or (change.is_adoption and not change.is_add_waiting):
        return ""
    if change.failure:
        return change.failure if is_rolling_back(facts) else ""
    if step.end is not None and step.end.ending is not UnitEnding.STOPPED:
        return step.end.why
    health = facts.spec.health
    is_check_due = change.must_stay_healthy and facts.now_s >= change.since_s + STEADY_S
    if is_check_due and health is not None and facts.checks.failures >= health.retries:
        return facts.checks.last_failure
    return facts.role.unhealthy


def step_during_rollback(progress: StartProgress, facts: Facts) -> StartStep:
    """Return a step that starts nothing, and treats the added units as never started.

    The rollback stops those units, which must not be mistaken for an operator's `systemctl stop`.
    """
    assert facts.change is not None
    for unit in facts.change.added_units:
        progress = progress.marked(unit, Stage.DUE, inf)
    return StartStep(progress)


def with_change_verdict(decision: Decision, facts: Facts) -> Decision:
    """Add to the decision of any mode whether the pending change is now kept or rolled back."""
    change = facts.change
    state = decision.state
    if change is not None and change.is_adoption and _is_adoption_final(state.mode, facts):
        return decision._replace(keeps_change=True)
    if change is None or change.failure or decision.rolls_back:
        return decision
    if state.mode in (Mode.ADOPTING, Mode.AWAITING_LOCK):
        return decision
    if facts.eligibility_problem:
        return decision._replace(rolls_back=facts.eligibility_problem.why)
    if state.mode is not Mode.RUNNING:  # the service was moved, stopped or pinned for an unrelated reason
        return decision._replace(keeps_change=True)
    is_healthy = facts.spec.health is None or facts.checks.is_passing
    if decision.status.phase is not Phase.UP or not is_healthy:
        return decision
    up_s = min(facts.resources.now_s - state.readiness.up_since_s, facts.now_s - change.since_s)
    if up_s < STEADY_S:
        return decision.waking_by(facts.now_s + max(STEADY_S - up_s, _SHORTEST_SLEEP_S))
    return decision._replace(keeps_change=True)


def _is_adoption_final(mode: Mode, facts: Facts) -> bool:
    """Return whether `polity service add` can no longer undo the pending adoption."""
    assert facts.change is not None
    if mode in (Mode.LET_GO, Mode.ENDED):  # other nodes must keep waiting, even if the undo is killed
        return False
    if mode not in (Mode.ADOPTING, Mode.AWAITING_LOCK, Mode.RUNNING):
        return True
    is_overdue = bool(facts.change.failure) and not is_rolling_back(facts)
    return is_overdue or not facts.change.is_add_waiting

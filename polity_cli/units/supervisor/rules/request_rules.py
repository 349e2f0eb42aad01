"""When a supervisor carries out an order, and when it refuses one. No order waits for long in any mode."""

from polity_cli.run.job import Bounds
from polity_cli.units.supervisor.orders import Replace, StepDown
from polity_cli.units.supervisor.record import Mode
from polity_cli.units.supervisor.rules.decision import RETRY_S, BackgroundTask, Decision
from polity_cli.units.supervisor.rules.facts import Facts, LeaseFacts

PATIENCE_S = 15.0
"""Enough for an ordinary stop or take-over, and for two queries that time out."""
_SHORTEST_GAP_S = 6.0
"""Python starts within a second. But if the node dies just now, the take-over waits for this time too."""
_SLOWER = 4
"""The new program may start this much slower than in its trial, as during an upgrade of many packages."""


def answered_in_time(decision: Decision, facts: Facts) -> Decision:
    """Refuse an order that no mode has taken up in time. A stop for the order itself may take longer."""
    is_taken_up = decision.replaces or decision.answer is not None or decision.state.stopping.is_for_order
    if facts.pending is None or is_taken_up:
        return decision
    if isinstance(facts.pending.order, StepDown) and decision.state.mode is Mode.STOPPING:
        return decision._replace(answer="")
    if facts.now_s < facts.pending.since_s + PATIENCE_S:
        return decision.waking_by(facts.pending.since_s + PATIENCE_S)
    return decision._replace(answer=f"the supervisor is busy: it {decision.showing.text}")


def without_work(decision: Decision, facts: Facts) -> Decision:
    """Carry out a pending order on a node that has no member, and perhaps the role."""
    if facts.pending is None:
        return decision
    if not isinstance(facts.pending.order, Replace):
        return decision._replace(answer=f"{facts.definition.text} is not running on this node")
    if facts.role.lease is None:
        return decision._replace(replaces=True)
    return replacing(decision, facts, facts.role.lease)


def replacing(decision: Decision, facts: Facts, *leases: LeaseFacts) -> Decision:
    """Execute the new program once these leases and the timers would outlast its start."""
    assert facts.pending is not None
    order, _, error = facts.pending
    assert isinstance(order, Replace)
    if error:
        return decision._replace(answer=error)
    if not all(has_time_for(order, lease, facts.now_s) for lease in leases):
        return decision.with_errand(BackgroundTask.PROLONG)
    if facts.timers.wanted != decision.timers:
        return decision.waking_by(facts.now_s)
    if facts.timers.in_force != decision.timers:
        return decision.waking_by(facts.now_s + RETRY_S)
    return decision._replace(replaces=True)


def loses_seat(facts: Facts) -> bool:
    """Return whether a pending new line has no room for the seat that this node holds."""
    if facts.pending is None or facts.role.lease is None:
        return False
    order = facts.pending.order
    return isinstance(order, Replace) and facts.role.lease.seat > order.seats


def has_time_for(order: Replace, lease: LeaseFacts, now_s: float) -> bool:
    """Return whether the new program would start before its deadline."""
    return not lease.has_deadline or lease.deadline_s >= now_s + needed_s(order, lease.bounds)


def needed_s(order: Replace, bounds: Bounds) -> float:
    """Return how far away the deadline must be. A longer lease keeps more of itself for a stop."""
    growth_s = max(0, order.lease_s - bounds.given_lease_s)
    return max(_SHORTEST_GAP_S, _SLOWER * order.start_s) + growth_s / 2

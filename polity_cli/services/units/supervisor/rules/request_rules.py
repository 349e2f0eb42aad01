"""Decides when a supervisor carries out or refuses a request. No mode keeps a request waiting for long."""

from polity_cli.roles.run.spec import Bounds
from polity_cli.services.units.supervisor.orders import Replace, StepDown
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.rules.decision import RETRY_S, BackgroundTask, Decision
from polity_cli.services.units.supervisor.rules.facts import Facts, LeaseFacts

WAIT_LIMIT_S = 15.0
"""How long a request may wait: enough for a normal stop or failover, and for two queries that time out."""
_MIN_RELOAD_S = 6.0
"""The minimum time reserved for a reload. Python needs about a second; a crash now delays failover too."""
_SLOWDOWN_FACTOR = 4
"""How many times slower than in its test run the new program may start, as during a large upgrade."""


def refuse_overdue_request(decision: Decision, facts: Facts) -> Decision:
    """Refuse a request that no mode has handled in time. A stop caused by the request may take longer."""
    is_handled = decision.replaces or decision.answer is not None or decision.state.stopping.is_for_order
    if facts.pending is None or is_handled:
        return decision
    if isinstance(facts.pending.order, StepDown) and decision.state.mode is Mode.STOPPING:
        return decision._replace(answer="")
    if facts.now_s < facts.pending.since_s + WAIT_LIMIT_S:
        return decision.waking_by(facts.pending.since_s + WAIT_LIMIT_S)
    return decision._replace(answer=f"the supervisor is busy: it {decision.status.text}")


def handle_request_while_idle(decision: Decision, facts: Facts) -> Decision:
    """Handle a pending request on a node with no active resources, which may still hold the role."""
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
    request, _, error = facts.pending
    assert isinstance(request, Replace)
    if error:
        return decision._replace(answer=error)
    if not all(has_time_for(request, lease, facts.now_s) for lease in leases):
        return decision.with_task(BackgroundTask.PROLONG)
    if facts.timers.wanted != decision.timers:
        return decision.waking_by(facts.now_s)
    if facts.timers.in_force != decision.timers:
        return decision.waking_by(facts.now_s + RETRY_S)
    return decision._replace(replaces=True)


def loses_seat(facts: Facts) -> bool:
    """Return whether a pending definition lowers --max below the seat that this node holds."""
    if facts.pending is None or facts.role.lease is None:
        return False
    request = facts.pending.order
    return isinstance(request, Replace) and facts.role.lease.seat > request.seats


def has_time_for(request: Replace, lease: LeaseFacts, now_s: float) -> bool:
    """Return whether the new program would start before its deadline."""
    return not lease.has_deadline or lease.deadline_s >= now_s + needed_s(request, lease.bounds)


def needed_s(request: Replace, bounds: Bounds) -> float:
    """Return how much time a reload needs before the deadline.

    A longer new lease reserves more time for stopping, which moves the new program's deadline earlier.
    """
    growth_s = max(0, request.lease_s - bounds.given_lease_s)
    return max(_MIN_RELOAD_S, _SLOWDOWN_FACTOR * request.start_s) + growth_s / 2

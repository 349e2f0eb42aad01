"""Runs an election, and bootstraps the cluster first if necessary."""

from collections.abc import Callable
from functools import partial

from polity_cli.client.drains import check_unreserved
from polity_cli.client.eligibility import elect_if_eligible
from polity_cli.client.group_start import check_time_for_bootstrap, wait_for_group_start, waiting_limit
from polity_cli.client.session import Session
from polity_cli.consensus.operation import Outcome
from polity_cli.consensus.quorum import QuorumRule
from polity_cli.consensus.slot import NO_SLOT
from polity_cli.errors import NotFounded
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import GOSSIP_TICK_S

RETRY_S = 2 * GOSSIP_TICK_S
"""The retry delay after too few voters have replied. It lets gossip announce a newly started voter."""


def elect_or_found(
    session: Session,
    role: str,
    *,
    deadline: Deadline,
    retry: bool = False,
    quorum_func: Callable[[int], int] | None = None,
    slot: str = NO_SLOT,
    leaves_slot_free: bool = False,
    leased: bool = False,
    reason: str = "",
    default_rule: QuorumRule | None = None,
) -> Outcome:
    """Run `Session.elect`. If this bootstraps the cluster, `session.founded` is set to its voter list.

    `default_rule` is as for `found`; the library passes `SimpleMajority`, the default of the Go package.
    Raises Drained and NotEligible, except with `leaves_slot_free`: that is set by runs, which make both
    checks themselves (`run/lifecycle.py`).
    """
    check_unreserved(role)
    elect = partial(
        session.elect,
        role,
        deadline=deadline,
        retry=retry,
        quorum_func=quorum_func,
        slot=slot,
        leaves_slot_free=leaves_slot_free,
        leased=leased,
        reason=reason,
    )
    if not leaves_slot_free:
        elect = partial(
            elect_if_eligible, session, role, elect, deadline, retry=retry, quorum_func=quorum_func
        )
    wait_for_agents = partial(wait_for_group_start, session, waiting_limit(deadline), deadline)
    has_waited = wait_for_agents()

    def give_way() -> None:
        if wait_for_agents() or has_waited:
            check_time_for_bootstrap(session, deadline)

    try:
        return elect()
    except NotFounded:
        # Imported here, so that ordinary elections do not load code that is needed once per cluster.
        from polity_cli.membership.auto_bootstrap import found_or_join  # noqa: PLC0415
    found_or_join(session, default_rule=default_rule, deadline=deadline, give_way=give_way)
    return elect()

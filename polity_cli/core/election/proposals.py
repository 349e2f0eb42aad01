"""The changes that a candidate asks the voters for. `polity elect` and the agent's failover use the same."""

from polity_cli.core.client.session import Session
from polity_cli.core.client.vacancy_probe import VacancyProbe
from polity_cli.core.consensus.operation import Outcome
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.election.request import ElectionRequest
from polity_cli.system.clock import Deadline


def propose(
    session: Session,
    request: ElectionRequest,
    deadline: Deadline,
    probe: VacancyProbe | None = None,
    *,
    fills_vacancy: bool = True,
) -> Outcome:
    """Ask the voters to make this node the holder, if the role is vacant.

    Without `fills_vacancy`, the election stops before it would propose anything, and `probe` keeps what it
    has read. A later call with that `probe` need not read the role again.
    """
    outcome = session.elect(
        request.role,
        deadline=deadline,
        retry=request.retry,
        quorum_func=request.quorum_func,
        slot=request.slot,
        leaves_slot_free=request.leaves_slot_free,
        leased=request.leased,
        mark=request.mark,
        reason=request.reason,
        fills_vacancy=fills_vacancy,
        probe=probe,
    )
    if probe is not None and fills_vacancy:
        return outcome._replace(round_trips=probe.round_trips + outcome.round_trips)
    return outcome


def replace_holder(session: Session, request: ElectionRequest, old: Tenure, deadline: Deadline) -> Outcome:
    """Transfer the role to this node, unless the tenure `old` has ended. So only one candidate succeeds."""
    return session.transfer(
        request.role,
        session.node,
        holder=old.holder,
        term=old.term,
        deadline=deadline,
        retry=request.retry,
        reason=request.reason,
        quorum_func=request.quorum_func,
    )


def release_for_drain(session: Session, role: str, won: Tenure, deadline: Deadline) -> Outcome:
    """Release a role that this node has just won, because it turns out to be drained."""
    return session.recall(role, term=won.term, deadline=deadline, reason="the node is drained")

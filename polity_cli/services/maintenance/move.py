"""Moves a service to a chosen node. Every command that does so uses this operation.

The move is a transfer whose tenure requires a lease. The standby on the target starts its own term and takes
that lease. If it does not, for example because the node has died, the move expires and another standby takes
over (`roles/run/takeover.py`). This works even if the command that requested the move has exited.

With a very short lease or a slow `only_if` command, the move can expire before a healthy target accepts it.
"""

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Outcome
from polity_cli.core.operations.user_reasons import with_requester
from polity_cli.system.clock import Deadline


def move_service(
    session: Session,
    seat: str,
    *,
    to: str,
    reason: str,
    deadline: Deadline,
    holder: str | None = None,
    term: int | None = None,
    retry: bool = False,
) -> Outcome:
    """Give a seat to the node `to`, for as long as that node may need to start the service.

    The guards, verdicts and exceptions are those of `Session.transfer`.
    """
    reason = with_requester(reason, session.node)
    return session.transfer(
        seat,
        to,
        holder=holder,
        term=term,
        keeps_pause=True,
        leased=True,
        reason=reason,
        deadline=deadline,
        retry=retry,
    )

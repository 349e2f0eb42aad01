"""Carries out a failover that the agent has decided on, with the proposals of any election
(`core/election/`).

The other steps of an election are the manager's own, because it must not block: it polls `only_if`, times a
holder's absence across all its roles, and leaves the bootstrap to `core/membership/bootstrapper.py`.
"""

from contextlib import suppress

from polity_cli.core.client.explain import error_of
from polity_cli.core.client.session import Session
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus.endings import HOLDER_GONE
from polity_cli.core.consensus.history import ELECTED_BY_AGENT
from polity_cli.core.consensus.operation import Outcome, Purpose
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.election.proposals import propose, release_for_drain, replace_holder
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.operations.drains import is_drained
from polity_cli.errors import NoQuorum
from polity_cli.roles.failover.policy import Action
from polity_cli.system.clock import Deadline

OPERATION_S = 4.0
"""An operation's time limit. It is below `MAX_BLIND_S`, so that other roles' timers do not restart."""
_HOOKS_OPERATION_S = 10.0
"""The time limit with hooks, where a query may queue behind other candidates. A retry would queue again."""


def new_deadline(session: Session) -> Deadline:
    """Return the deadline of one operation."""
    return Deadline(OPERATION_S if session.has_agent else _HOOKS_OPERATION_S)


def fail_over(session: Session, policy: FailoverPolicy, action: Action, old: Tenure) -> Outcome:
    """Fill the vacancy `old`, or replace its holder. Raises PolityError unless the voters have decided.

    A node that is not a candidate only recalls the role, for those that are.
    """
    role = policy.role
    deadline = new_deadline(session)
    gone = f"{HOLDER_GONE} for {policy.takeover_delay:g} s"
    if action is Action.ELECT:
        purpose = Purpose.ELECT
        outcome = propose(session, ElectionRequest(role, ELECTED_BY_AGENT), deadline)
    elif policy.candidate:
        purpose = Purpose.TRANSFER
        outcome = replace_holder(session, ElectionRequest(role, gone), old, deadline)
    else:
        purpose = Purpose.RECALL
        outcome = session.recall(role, holder=old.holder, term=old.term, deadline=deadline, reason=gone)
    if outcome.tenure is None:
        error = error_of((purpose, role), outcome, session.voter_list())
        assert error is not None
        raise error
    return outcome


def release_if_drained(session: Session, role: str, won: Tenure) -> Tenure:
    """Check for a drain after winning, so that the drain either sees this win or is seen here.

    Returns the role's newest known tenure.
    """
    with suppress(NoQuorum):
        if is_drained(session, session.node, new_deadline(session)):
            return release_for_drain(session, role, won, new_deadline(session)).tenure or won
    return won

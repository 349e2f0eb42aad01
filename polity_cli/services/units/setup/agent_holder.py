"""Has another node's agent release the role of a service that is about to be adopted.

Until a role is recorded as a service, a [roles.NAME] table can make an agent acquire it. That agent runs
nothing, so its tenure is no reason to stop the service on this node.
"""

from collections.abc import Callable
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.shell import shell_word
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations import uses
from polity_cli.errors import PolityError, Unfit
from polity_cli.roles.failover.election import was_won_by_failover
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec
from polity_cli.system.clock import Deadline

_POLL_S = 0.5


def wait_for_release(session: Session, spec: RunSpec, timeout_s: float, say: Callable[[str], object]) -> None:
    """Return once no other node's agent holds the role. Raises Unfit if it keeps the role, or PolityError."""
    deadline = Deadline(timeout_s)
    role = session.name_of(spec.role, deadline=deadline)
    held = session.tenure_of(role, deadline=deadline)
    if held.holder == session.node or not was_won_by_failover(session, role, held, deadline):
        return
    say(f"waiting for `polity agent` on {held.holder} to release {role}")
    was_recorded = uses.needs_runs(session, role, deadline, trust_ledger=False)
    try:
        uses.record(session, role, RoleUse(Kind.SERVICE, spec.seats), held, deadline)
        while session.tenure_of(role, deadline=Deadline(timeout_s)).term == held.term:
            if not deadline.left_s() or session.stop.wait(_POLL_S):
                raise _refusal(role, str(held.holder))
    except BaseException:
        if not was_recorded:  # the role may really be an elected one
            with suppress(PolityError):
                uses.retire(session, role, Deadline(QUERY_TIMEOUT_S))
        raise


def _refusal(role: str, node: str) -> Unfit:
    return Unfit(
        f"the service was not added and keeps running: {node} has acquired the role {role} by automatic "
        "failover, and has not released it",
        hint=f"if the role has another purpose, choose a different --role. Otherwise set `candidate = false` "
        f"under [roles.{role}] on each node, reload `polity agent`, run `polity recall {shell_word(role)}`, "
        "and add the service again",
    )

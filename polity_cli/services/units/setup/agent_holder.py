"""Refuses to adopt a service whose role another node's agent has acquired for a [roles.NAME] table.

That agent runs nothing, so its tenure is no reason to stop the service on this node.
"""

from polity_cli.core.client.session import Session
from polity_cli.core.operations.holder_kinds import was_won_by_failover
from polity_cli.errors import Unfit
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word


def check_not_held_by_agent(session: Session, role: str, deadline: Deadline) -> None:
    """Raise Unfit if another node's agent holds the role. Also raises PolityError."""
    name = session.name_of(role, deadline=deadline)
    held = session.tenure_of(name, deadline=deadline)
    if held.holder != session.node and was_won_by_failover(session, name, held, deadline):
        raise Unfit(
            f"the service was not added and keeps running: {held.holder} has acquired the role {name} by "
            "automatic failover",
            hint="if the role has another purpose, choose a different --role. Otherwise set "
            f"`candidate = false` under [roles.{name}] on each node, reload `polity agent`, run "
            f"`polity recall {shell_word(name)}`, and add the service again",
        )

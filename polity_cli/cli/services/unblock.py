"""Implements `polity service unblock`, with which an operator confirms that a service has stopped."""

from functools import partial

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import (
    Command,
    Options,
    with_options,
)
from polity_cli.core.consensus.tenure import check_role
from polity_cli.errors import BadInput
from polity_cli.services.units.setup import unblocking


@click.command(
    cls=Command,
    short_help="Confirm that a blocked service has stopped on its previous node.",
    exits=(2, 5, 6, 7, 8, 130),
    example="polity service unblock db",
)
@click.argument("role")
@click.option(
    "--yes",
    is_flag=True,
    help="Confirm that the service has stopped. Without this option, nothing is changed.",
)
@with_options
def unblock(role: str, yes: bool, options: Options) -> int:
    """Confirm that the service ROLE has stopped on its previous node, so that another node can start it.

    A service is blocked when polity cannot verify this itself. First power off the previous node, or check
    there that the service's mounts, virtual IPs and containers are gone. If you are wrong, the service runs
    on two nodes (split brain), which destroys the data on a shared disk. Without --yes, the command only
    shows which node to check.

    If that node is up, it then forgets any stop commands that failed. If it finds a resource still active, it
    keeps trying to stop it, and with --fence watchdog the node is reset. However, a pinned service on a node
    that is only partitioned keeps running.
    """
    with open_invocation("service unblock", options) as invocation:
        session = invocation.connect()
        check_role(role)
        block = invocation.with_retries(partial(unblocking.find, session, role, invocation.deadline))
        node = block.node
        data = {"role": role, "node": node}
        if node is not None and not yes:
            raise BadInput(
                f"nothing was changed: {role} may still be running on {node}. Starting it on a second node "
                "would duplicate its virtual IP and destroy the data on a shared disk",
                hint=f"power off {node}, or check there that the service has stopped and its mounts and "
                "addresses are gone. Only then add --yes",
            )
        is_done = unblocking.lift(session, role, block, invocation.deadline)
        if not is_done:
            unblocking.check_other_seats(session, role, invocation.deadline)
        text = f"{role} no longer waits for {node}" if is_done else f"{role} is not blocked"
        return invocation.report(Answer({"outcome": "unblocked" if is_done else "not_blocked", **data}, text))

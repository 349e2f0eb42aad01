"""`polity service unblock`."""

from functools import partial

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import (
    Command,
    Options,
    with_options,
)
from polity_cli.consensus.tenure import check_role
from polity_cli.errors import BadInput
from polity_cli.units.setup import unblocking


@click.command(
    cls=Command,
    short_help="Confirm that a blocked service has stopped on its previous node.",
    exits=(2, 5, 6, 7, 8, 130),
    example="polity service unblock db",
)
@click.argument("role")
@click.option("--yes", is_flag=True, help="Really do it.")
@with_options
def unblock(role: str, yes: bool, options: Options) -> int:
    """Let another node start ROLE, although the last holder has not seen its work end.

    First switch that node off, or see for yourself that its mounts, addresses and containers are gone. If you
    err, two nodes do the work, which destroys a shared disk. Without --yes this only names the node.

    A node that is up then forgets its failed stop commands. If it still sees a member, it keeps stopping that
    member, and with --fence watchdog it is reset. But a pinned node that is only cut off keeps working.
    """
    with open_invocation("service unblock", options) as invocation:
        session = invocation.connect()
        check_role(role)
        block = invocation.with_retries(partial(unblocking.find, session, role, invocation.deadline))
        node = block.node
        data = {"role": role, "node": node}
        if node is not None and not yes:
            raise BadInput(
                f"nothing was done: the work of {role} may still be on {node}. If another node starts beside "
                "that work, both have its address, and a shared disk is destroyed",
                hint=f"switch {node} off, or see there that the work is gone. Only then add --yes",
            )
        is_done = unblocking.lift(session, role, block, invocation.deadline)
        if not is_done:
            unblocking.check_other_seats(session, role, invocation.deadline)
        text = f"{role} no longer waits for {node}" if is_done else f"{role} is not blocked"
        return invocation.report(Answer({"outcome": "unblocked" if is_done else "not_blocked", **data}, text))

"""Implements `polity unpin`, which turns failover back on for a service."""

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.maintenance.pin import TIMEOUT_S, check_roles_or_all, pins_data
from polity_cli.cli.maintenance.waiting import retry_loop_for
from polity_cli.services.maintenance.pin import Unpinning


@click.command(
    cls=Command,
    short_help="Turn failover back on for pinned services.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    meanings={
        3: "the service's node has not confirmed that the pin is removed",
        4: "no node has ever held ROLE",
        6: "outcome unknown: the quorum was lost during the command",
    },
    example="polity unpin --all",
)
@click.argument("roles", nargs=-1, metavar="[ROLE]...")
@click.option(
    "--all", "is_all", is_flag=True, help="Unpin all services, except those pinned with --no-start."
)
@with_options(timeout=TIMEOUT_S)
def unpin(roles: tuple[str, ...], is_all: bool, options: Options) -> int:
    """Undo `polity pin`, and turn failover back on.

    Running units are left alone, and stopped units are started on the same node. A service that was pinned
    while it was paused becomes paused again, so all of its resources are stopped.

    While any --with job of the service is running, a stopped service stays down, because the job may be
    copying its files. The command then warns, and shows how to start the service before the job ends.

    The command exits with status 0 once the health checks, the lease and the fence apply again. After any
    other result, do not assume that the service is still pinned.
    """
    check_roles_or_all(roles, is_all=is_all)
    operation = Unpinning(roles)
    with open_invocation("unpin", options) as invocation:
        operation.run(retry_loop_for(invocation))
        for warning in operation.warnings:
            terminal.say(f"warning: {warning}")
        lines = [
            f"{seat} is no longer pinned to {node}"
            + (", and is paused again" if seat in operation.paused else "")
            for seat, node in operation.nodes.items()
        ]
        outcome = "unpinned" if lines else "not_pinned"
        data = {
            "outcome": outcome,
            "pins": pins_data(operation.nodes),
            "warnings": operation.warnings,
            "seconds": invocation.seconds(),
        }
        nothing = "nothing was unpinned" if operation.warnings else "nothing was pinned"
        return invocation.report(Answer(data, "\n".join(lines) or nothing))

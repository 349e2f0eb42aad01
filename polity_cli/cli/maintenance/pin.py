"""Implements `polity pin`, which turns off failover for a service."""

from collections.abc import Mapping

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, reason_option, with_options
from polity_cli.cli.maintenance.waiting import retry_loop_for
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, check_name
from polity_cli.errors import BadInput
from polity_cli.services.maintenance.pin import Pinning

TIMEOUT_S = 60.0
"""The default for --timeout.

A holder learns about a pin immediately, or at the latest with its next lease renewal.
"""


@click.command(
    cls=Command,
    short_help="Keep services on their nodes, even without a quorum.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    meanings={
        3: (
            "a service cannot be pinned, its node has not confirmed the pin, a mount failed, or the service "
            "is still running on the disk that you asked for"
        ),
        4: "no node has ever held ROLE",
        6: "outcome unknown: the quorum was lost during the command",
    },
    example="polity pin --all --reason 'the switch is being replaced'",
)
@click.argument("roles", nargs=-1, metavar="[ROLE]...")
@click.option("--all", "is_all", is_flag=True, help="Pin all managed services that are running or moving.")
@click.option(
    "--on",
    metavar="NODE",
    help="Mount the disk of a paused or failing service on NODE [default: this node, if possible].",
)
@click.option(
    "--no-start",
    is_flag=True,
    help="Block all starts of a stopped service until `polity unpin ROLE`, even `systemctl start`.",
)
@reason_option
@with_options(timeout=TIMEOUT_S)
def pin(
    roles: tuple[str, ...], is_all: bool, on: str | None, no_start: bool, reason: str, options: Options
) -> int:
    """Turn off failover for each service ROLE, and keep it on its node until `polity unpin`.

    This applies to services added with `polity service add`. While a service is pinned, you can stop and
    start its units yourself. A crash or a failed health check does not move it, it keeps running without a
    quorum, no other node starts it, and its fence does not reset the node. The command exits with status 0
    only when all of this is in effect.

    To repair the data, run `polity pause ROLE` first. The pin then mounts the disk on one node, and succeeds
    only if none of the services listed after the mounts is running. A service that is down after repeated
    failures is pinned in the same way. A pin never stops a service, so --on refuses one that is unhealthy but
    still running.

    Use --no-start for a restore. Without it, any unit with Wants= on the service can start it. You can also
    add --no-start to an existing pin once you have stopped the service.

    If the node dies, no other node takes over until you run `polity service unblock`. A pin survives a
    reboot, after which the services stay stopped until you start them or run `polity unpin`.
    """
    check_roles_or_all(roles, is_all=is_all)
    if is_all and on is not None:
        raise BadInput(
            "--all and --on cannot be used together", hint="with --on, specify a role instead of --all"
        )
    if is_all and no_start:
        raise BadInput("--all and --no-start cannot be used together", hint="specify a role instead of --all")
    node_name = None if on is None else check_name(on, "node name", MAX_NODE_BYTES)
    operation = Pinning(roles, reason, node_name, no_start=no_start)
    with open_invocation("pin", options) as invocation:
        operation.run(retry_loop_for(invocation))
        for warning in operation.warnings:
            terminal.say(f"warning: {warning}")
        lines = [
            f"{seat} is pinned to {node}"
            + (", and its service is not started" if seat in operation.disk_pins else "")
            + ("; all starts are blocked" if seat in operation.no_start_pins else "")
            for seat, node in operation.nodes.items()
        ]
        data = {
            "outcome": "pinned",
            "pins": pins_data(operation.nodes),
            "disk_only": sorted(operation.disk_pins),
            "no_start": sorted(operation.no_start_pins),
            "warnings": operation.warnings,
            "seconds": invocation.seconds(),
        }
        return invocation.report(
            Answer(data, "\n".join(lines) or "no service is running, so nothing is pinned")
        )


def check_roles_or_all(roles: tuple[str, ...], *, is_all: bool) -> None:
    if bool(roles) == is_all:
        raise BadInput("specify either roles or --all", hint="run `polity service list` to see the roles")


def pins_data(nodes: Mapping[str, str]) -> list[dict[str, str]]:
    return [{"role": seat, "node": node} for seat, node in nodes.items()]

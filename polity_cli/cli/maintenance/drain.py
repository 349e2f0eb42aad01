"""Implements `polity drain`, which moves all services and jobs off a node."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, reason_option, with_options
from polity_cli.cli.common.terminal import printable
from polity_cli.cli.maintenance.waiting import retry_loop_for
from polity_cli.services.maintenance.drain import Drain
from polity_cli.services.maintenance.retry_loop import TIMEOUT_S


@click.command(
    cls=Command,
    short_help="Move all services and jobs off a node before a reboot.",
    exits=(2, 3, 5, 6, 7, 8, 130),
    meanings={
        3: "NODE still has work or roles, a service is not up elsewhere, or the cluster needs NODE",
        6: "outcome unknown: the quorum was lost during the command",
    },
    example="polity drain --reason 'new kernel' && reboot",
)
@click.argument("node", required=False)
@click.option(
    "--force",
    is_flag=True,
    help="Stop jobs, locks, and services without a standby, instead of waiting. Release an elected, kept "
    "or halted role.",
)
@reason_option
@with_options(timeout=TIMEOUT_S)
def drain(node: str | None, force: bool, reason: str, options: Options) -> int:
    """Move all services and jobs off NODE (default: this node), and keep them off until `polity undrain`.

    Use this before you patch or reboot a node. Services switch over to their standbys one at a time. The
    command waits for running jobs and locks to finish. If a service has no standby that can take over, it
    waits for one. It recalls each role that was elected with --lease, and waits until the lease has expired.

    The exit status is 0 only when nothing runs on NODE, and the undrained voters that can write to their
    disks form a quorum. Without --force, each moved service must also have been up elsewhere for 5 seconds.
    After an error, NODE may still be drained.

    If a service fails to start on all of its standbys, polity undrains NODE, starts the service there again,
    and reports the cause. With --force, the drain is never undone, so check the services with `polity
    status`.
    """
    operation = Drain(node, reason, force=force)
    with open_invocation("drain", options) as invocation:
        operation.run(retry_loop_for(invocation))
        data = {
            "outcome": "drained",
            "node": operation.node,
            "moved": operation.moved,
            "warnings": operation.doubts,
            "seconds": invocation.seconds(),
        }
        moved = f"; it has released {', '.join(operation.moved)}" if operation.moved else ""
        note = "\n".join(f"polity: {printable(warning)}" for warning in operation.doubts)
        return invocation.report(Answer(data, printable(f"{operation.node} is drained{moved}"), note=note))

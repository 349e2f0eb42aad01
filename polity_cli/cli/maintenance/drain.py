"""`polity drain [NODE]`."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, reason_option, with_options
from polity_cli.cli.common.terminal import printable
from polity_cli.maintenance.drain import Drain
from polity_cli.maintenance.patience import TIMEOUT_S


@click.command(
    cls=Command,
    short_help="Move all work off NODE, so that it may reboot.",
    exits=(2, 3, 5, 6, 7, 8, 130),
    meanings={
        3: "no: NODE still works, a service is not up elsewhere, or the quorum needs NODE",
        6: "unknown: the quorum was lost meanwhile",
    },
    example="polity drain --reason 'new kernel' && reboot",
)
@click.argument("node", required=False)
@click.option("--force", is_flag=True, help="Also stop jobs, and what no other node takes over.")
@reason_option
@with_options(timeout=TIMEOUT_S)
def drain(node: str | None, force: bool, reason: str, options: Options) -> int:
    """Move all work off NODE, by default this node, and keep it away until `polity undrain`.

    Services move to their standbys, one at a time. The command waits for jobs in progress, and for a service
    that has no other fit standby. It exits with 0 only when NODE runs nothing, each moved service has been up
    on another node for 5 s, and the voters that can write are a quorum without NODE and all other drained
    nodes. If it ends otherwise, it says whether NODE is drained.

    If no standby brings a service up, NODE is undrained, the service returns, and the command names the
    cause.
    """
    work = Drain(node, reason, force=force)
    with open_invocation("drain", options) as invocation:
        work.run(invocation.patience())
        data = {
            "outcome": "drained",
            "node": work.node,
            "moved": work.moved,
            "warnings": work.doubts,
            "seconds": invocation.seconds(),
        }
        moved = f"; it has given up {', '.join(work.moved)}" if work.moved else ""
        note = "\n".join(f"polity: {printable(doubt)}" for doubt in work.doubts)
        return invocation.report(Answer(data, printable(f"{work.node} is drained{moved}"), note=note))

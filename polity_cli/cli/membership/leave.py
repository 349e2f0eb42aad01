"""Implements `polity leave`, which retires a node that votes through `polity agent --vote`."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.maintenance.leave import NodeRetirement


@click.command(
    cls=Command,
    short_help="Give up this node's roles and vote before it is terminated.",
    exits=(2, 3, 5, 6, 7, 8, 130),
    meanings={
        0: "the node can be terminated",
        3: "a service, job or lock is running here, or the node's vote is still needed",
        6: "outcome unknown: run the command again",
    },
    example="polity leave && serf leave",
)
@with_options(timeout=60.0)
def leave(options: Options) -> int:
    """Retire this node, for example from the termination hook of an autoscaling group.

    The node stops winning elections and is no longer a spare, until its polity agent is started again. It
    releases its elected roles, and gives its vote to a spare. Without a spare, the voter list shrinks; if
    fewer than three voters would remain, the command waits for a spare until --timeout. Several nodes can
    leave at once.

    The command is for nodes that run `polity agent --vote`. It does not need root, and stops neither that
    agent nor Serf. It refuses on a permanent voter, and while the node runs a service, a job or a lock.
    """
    with open_invocation("leave", options) as invocation:
        retirement = NodeRetirement(invocation.settings, invocation.deadline)
        retirement.run(invocation.retry_loop())
        data = {
            "outcome": "left",
            "node": retirement.node,
            "released": retirement.released,
            "was_voter": retirement.was_voter,
            "seconds": invocation.seconds(),
        }
        lines = [f"released {role}" for role in retirement.released]
        lines.append(f"{retirement.node} has no roles and no vote, and can be terminated")
        return invocation.report(Answer(data, "\n".join(lines)))

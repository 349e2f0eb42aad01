"""Implements `polity leave`, which retires a node that votes through `polity agent --vote`."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.common.terminal import printable
from polity_cli.errors import PolityError
from polity_cli.maintenance.leave import NodeRetirement


@click.command(
    cls=Command,
    short_help="Give up this node's roles and vote before it is terminated.",
    exits=(2, 3, 5, 6, 7, 8, 130),
    meanings={
        0: "the node can be terminated",
        3: "work is still running here, a service had to move back, or the node's vote is still needed",
        6: "outcome unknown: run the command again",
    },
    example="polity leave --drain && serf leave",
)
@click.option("--drain", is_flag=True, help="Also move services away, and wait for running jobs and locks.")
@with_options(timeout=60.0)
def leave(drain: bool, options: Options) -> int:
    """Retire this node, for example from the termination hook of an autoscaling group.

    The node stops winning elections and is no longer a spare, until its polity agent is started again. It
    releases its elected roles, and gives its vote to a spare. Without a spare, the voter list shrinks; if
    fewer than three voters would remain, the command waits for a spare until --timeout. If the minimum
    quorum is 1, it waits for at most a minute, and then shrinks the list to one voter. Several nodes can
    leave at once.

    With --drain, services switch over to their standbys and running jobs and locks may finish, all within
    --timeout. The vote moves in the meantime. If a service is pinned here or has no standby, the command
    refuses and changes nothing. If a service fails on all its standbys, it moves back, and the node stays.
    Without --drain, the command refuses while the node runs a service, a job or a lock.

    The command is for nodes that run `polity agent --vote`. It does not need root, and stops neither that
    agent nor Serf. It refuses on a permanent voter.
    """
    with open_invocation("leave", options) as invocation:
        retirement = NodeRetirement(invocation.settings, invocation.deadline, drain=drain)
        try:
            retirement.run(invocation.retry_loop())
        except PolityError as error:
            if not (drain and retirement.has_jobs):
                raise
            return invocation.report(Answer({"outcome": "error", "waits_for_jobs": True}, error=error))
        evacuation = retirement.evacuation
        moved = evacuation.moved if evacuation else []
        warnings = evacuation.doubts if evacuation else []
        data = {
            "outcome": "left",
            "node": retirement.node,
            "released": retirement.released,
            "moved": moved,
            "warnings": warnings,
            "was_voter": retirement.was_voter,
            "seconds": invocation.seconds(),
        }
        lines = [f"released {role}" for role in retirement.released]
        lines += [f"moved {role}" for role in moved]
        lines.append(f"{retirement.node} has no roles and no vote, and can be terminated")
        note = "\n".join(f"polity: {printable(warning)}" for warning in warnings)
        return invocation.report(Answer(data, "\n".join(lines), note=note))

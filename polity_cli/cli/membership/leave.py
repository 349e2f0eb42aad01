"""Implements `polity leave`, which retires a node that votes through `polity agent --vote`."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.common.terminal import printable
from polity_cli.cli.maintenance.waiting import retry_loop_for
from polity_cli.core.operations import leave_tags
from polity_cli.errors import BadInput, PolityError, Unfit
from polity_cli.services.maintenance.leave import NodeRetirement


@click.command(
    cls=Command,
    short_help="Give up this node's roles and vote before it is terminated.",
    exits=(2, 3, 5, 6, 7, 8, 130),
    meanings={
        0: "the node can be terminated; with --cancel, it is not leaving",
        3: "work is still running here, a service had to move back, or the node's vote is still needed",
        6: "outcome unknown: run the command again",
    },
    example="polity leave --drain && serf leave",
)
@click.option("--drain", is_flag=True, help="Also move services away, and wait for running jobs and locks.")
@click.option(
    "--cancel", is_flag=True, help="Undo a leave, so that the node can win elections and vote again."
)
@with_options(timeout=60.0)
def leave(drain: bool, cancel: bool, options: Options) -> int:
    """Retire this node, for example from the termination hook of an autoscaling group.

    The node stops winning elections and is no longer a spare, until you cancel the leave, restart the machine
    or container, or start its polity agent again without --detach.

    It releases its elected roles, and gives its vote to a spare. Without a spare, the voter list shrinks; if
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
    if cancel and drain:
        raise BadInput("--cancel and --drain cannot be combined", hint="omit one of them")
    with open_invocation("leave", options) as invocation:
        if cancel:
            return _cancel(invocation)
        retirement = NodeRetirement(invocation.settings, invocation.deadline, drain=drain)
        try:
            retirement.run(retry_loop_for(invocation))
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


def _cancel(invocation: Invocation) -> int:
    session = invocation.connect()
    local_node = next(node for node in session.members() if node.name == session.node)
    if not local_node.auto and not local_node.votes:
        raise Unfit(
            f"{session.node} has not been set up by `polity agent --vote`, so nothing was changed",
            hint="start that agent, wait a few seconds, and run this command again",
        )
    text = f"{session.node} was not leaving"
    if local_node.is_leaving:
        leave_tags.cancel(session)
        text = f"{session.node} is no longer leaving"
    data = {
        "outcome": "cancelled",
        "node": session.node,
        "was_leaving": local_node.is_leaving,
        "seconds": invocation.seconds(),
    }
    return invocation.report(Answer(data, text))

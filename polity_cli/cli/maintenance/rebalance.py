"""Implements `polity rebalance`, which moves services to their preferred nodes and spreads the rest."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.maintenance.waiting import retry_loop_for
from polity_cli.errors import StillWorking
from polity_cli.services.maintenance.rebalance import Rebalance, SeatMove
from polity_cli.services.maintenance.retry_loop import TIMEOUT_S


@click.command(
    cls=Command,
    short_help="Move services to their preferred nodes, and spread the rest.",
    exits=(2, 3, 5, 6, 7, 8, 130),
    meanings={
        3: "a service did not come up on its new node, or the command timed out",
        6: "outcome unknown: the quorum was lost during the command",
    },
    example="polity rebalance --dry-run",
)
@click.option("--dry-run", is_flag=True, help="Show the planned moves, without moving anything.")
@with_options(timeout=TIMEOUT_S)
def rebalance(dry_run: bool, options: Options) -> int:
    """Move each service to its preferred node, and spread the other services evenly with the fewest moves.

    You set the preferred node with `polity service add --prefer`. Each move is a switchover: polity stops the
    service, and starts it on a standby that has just confirmed that it can take over. The next move begins
    when the service has been up for 5 seconds. If it fails to start, the command waits until it is up
    elsewhere, reports the cause, and makes no more moves.

    Services that are pinned, paused, blocked or not up are listed and left where they are. The command exits
    with status 0 when nothing is left to move. It is safe to interrupt it and run it again.
    """
    operation = Rebalance()
    with open_invocation("rebalance", options) as invocation:
        failure = None
        try:
            if dry_run:
                retry_loop_for(invocation).until(operation.preview)
            else:
                operation.run(retry_loop_for(invocation))
        except StillWorking as error:
            failure = error
        lines = [_describe_move(move, "would move" if dry_run else "moved") for move in operation.moves]
        data = {
            "outcome": "dry_run" if dry_run else "rebalanced",
            "moves": [_data(move) for move in operation.moves],
            "notes": operation.notes,
            "warnings": operation.doubts,
            "seconds": invocation.seconds(),
        }
        if failure is not None:
            return invocation.report(Answer(data | {"outcome": "incomplete"}, "\n".join(lines), failure))
        lines += [f"{seat} {note}" for seat, note in sorted(operation.notes.items())]
        lines += operation.doubts
        lines.append(_summary(operation, dry_run=dry_run))
        return invocation.report(Answer(data, "\n".join(lines)))


def _describe_move(move: SeatMove, verb: str) -> str:
    way = "to its preferred node" if move.is_preferred_node else "to"
    return f"{verb} {move.seat} from {move.source} {way} {move.target}"


def _data(move: SeatMove) -> dict[str, object]:
    return {"role": move.seat, "from": move.source, "to": move.target, "is_home": move.is_preferred_node}


def _summary(operation: Rebalance, *, dry_run: bool) -> str:
    counts = ", ".join(f"{count} on {node}" for node, count in sorted(operation.load.items()))
    if not counts:
        return "no service is running, so there is nothing to move"
    if not operation.moves:
        return f"nothing to move; services: {counts}"
    return f"services {'afterwards' if dry_run else 'now'}: {counts}"

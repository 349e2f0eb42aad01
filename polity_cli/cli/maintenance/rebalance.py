"""`polity rebalance`."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.errors import StillWorking
from polity_cli.maintenance.patience import TIMEOUT_S
from polity_cli.maintenance.rebalance import Rebalance, SeatMove


@click.command(
    cls=Command,
    short_help="Move services home, and even out the rest.",
    exits=(2, 3, 5, 6, 7, 8, 130),
    meanings={
        3: "no: a service has not come up on its new node, or the time is over",
        6: "unknown: the quorum was lost meanwhile",
    },
    example="polity rebalance --dry-run",
)
@click.option("--dry-run", is_flag=True, help="Show the moves, and make none.")
@with_options(timeout=TIMEOUT_S)
def rebalance(dry_run: bool, options: Options) -> int:
    """Move each service to the node that its --prefer names, and even out the others with the fewest moves.

    Each move stops the service, and starts it on a standby that has just confirmed that it is fit. The next
    move begins when the service has been up there for 5 s. If it fails there, the command waits until it is
    up elsewhere, names the cause, and moves nothing more.

    Services that are pinned, paused, blocked or not up stay, and the command says so. Exits with 0 when no
    move is left. It is safe to interrupt the command, and to repeat it.
    """
    work = Rebalance()
    with open_invocation("rebalance", options) as invocation:
        failure = None
        try:
            if dry_run:
                invocation.patience().until(work.preview)
            else:
                work.run(invocation.patience())
        except StillWorking as error:
            failure = error
        lines = [_line(move, "would move" if dry_run else "moved") for move in work.moves]
        data = {
            "outcome": "dry_run" if dry_run else "rebalanced",
            "moves": [_data(move) for move in work.moves],
            "notes": work.notes,
            "warnings": work.doubts,
            "seconds": invocation.seconds(),
        }
        if failure is not None:
            return invocation.report(Answer(data | {"outcome": "incomplete"}, "\n".join(lines), failure))
        lines += [f"{seat} {note}" for seat, note in sorted(work.notes.items())]
        lines += work.doubts
        lines.append(_summary(work, dry_run=dry_run))
        return invocation.report(Answer(data, "\n".join(lines)))


def _line(move: SeatMove, verb: str) -> str:
    way = "home to" if move.is_home else "to"
    return f"{verb} {move.seat} from {move.source} {way} {move.target}"


def _data(move: SeatMove) -> dict[str, object]:
    return {"role": move.seat, "from": move.source, "to": move.target, "is_home": move.is_home}


def _summary(work: Rebalance, *, dry_run: bool) -> str:
    counts = ", ".join(f"{count} on {node}" for node, count in sorted(work.load.items()))
    if not counts:
        return "no service runs, so there is nothing to move"
    if not work.moves:
        return f"nothing to move; services: {counts}"
    return f"services {'afterwards' if dry_run else 'now'}: {counts}"

"""`polity unpin ROLE...`."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.maintenance.pin import TIMEOUT_S, check_choice, pins_data
from polity_cli.maintenance.pin import Unpinning


@click.command(
    cls=Command,
    short_help="Let pinned services move again.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    meanings={
        3: "no: a holder has not confirmed the end of its pin",
        4: "no node has ever held ROLE",
        6: "unknown: the quorum was lost meanwhile",
    },
    example="polity unpin --all",
)
@click.argument("roles", nargs=-1, metavar="[ROLE]...")
@click.option("--all", "is_all", is_flag=True, help="End every pin.")
@with_options(timeout=TIMEOUT_S)
def unpin(roles: tuple[str, ...], is_all: bool, options: Options) -> int:
    """Undo `polity pin`. Members that run are left alone, and stopped members start on the same node.

    A role that was pinned during a pause returns to that pause, so all its members stop.

    Exits with 0 once checks, lease and fence are in force again. After any other result, do not rely on the
    pin any more.
    """
    check_choice(roles, is_all=is_all)
    work = Unpinning(roles)
    with open_invocation("unpin", options) as invocation:
        work.run(invocation.patience())
        lines = [
            f"{seat} is no longer pinned to {node}" + (", and is paused again" if seat in work.paused else "")
            for seat, node in work.nodes.items()
        ]
        outcome = "unpinned" if lines else "not_pinned"
        data = {"outcome": outcome, "pins": pins_data(work.nodes), "seconds": invocation.seconds()}
        return invocation.report(Answer(data, "\n".join(lines) or "nothing was pinned"))

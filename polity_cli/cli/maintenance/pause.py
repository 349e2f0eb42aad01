"""`polity pause ROLE`."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, max_option, reason_option, with_options
from polity_cli.cli.common.terminal import printable
from polity_cli.maintenance.patience import TIMEOUT_S
from polity_cli.maintenance.pause import Pause


@click.command(
    cls=Command,
    short_help="Stop a service or a job on all nodes, until it is resumed.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    meanings={
        3: "no: a command of ROLE may still run",
        4: "no node has ever held ROLE",
        6: "unknown: the quorum was lost meanwhile",
    },
    example="polity pause backup --reason 'the NAS is being replaced'",
)
@click.argument("role")
@click.option(
    "--force",
    is_flag=True,
    help="Stop work in progress instead of waiting for it. Also pauses a role that has never run.",
)
@max_option
@reason_option
@with_options(timeout=TIMEOUT_S)
def pause(role: str, force: bool, seats: int, reason: str, options: Options) -> int:
    """Run ROLE on no node until `polity resume`.

    A service, or a lock that has waiters, is stopped with all its seats, and its standbys keep waiting. Other
    work may finish first, and later slots are skipped. Exits with 0 when no command of ROLE runs or can
    start. Only runs of earlier versions need --max.
    """
    work = Pause(role, seats, reason, force=force)
    with open_invocation("pause", options) as invocation:
        work.run(invocation.patience())
        data = {
            "outcome": "paused",
            "role": work.role,
            "warnings": work.warnings,
            "seconds": invocation.seconds(),
        }
        note = "\n".join(f"polity: {printable(text)}" for text in work.warnings)
        return invocation.report(Answer(data, f"{work.role} is paused", note=note))

"""`polity resume ROLE`."""

from functools import partial

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, reason_option, with_options
from polity_cli.maintenance import pause


@click.command(
    cls=Command,
    short_help="Let a paused service or job run again.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    meanings={
        3: "no: ROLE was pinned during its pause",
        4: "no node has ever held ROLE",
        6: "unknown: run it again",
    },
    example="polity resume backup",
)
@click.argument("role")
@reason_option
@with_options
def resume(role: str, reason: str, options: Options) -> int:
    """End the pause of ROLE. A standby starts; skipped slots are not made up for.

    Exits with 0 also if ROLE was not paused.
    """
    with open_invocation("resume", options) as invocation:
        session = invocation.connect()
        undo = partial(pause.resume, session, role, reason, invocation.deadline)
        name, was_paused = invocation.with_retries(undo)
        data = {"outcome": "resumed", "role": name, "was_paused": was_paused, "seconds": invocation.seconds()}
        text = f"{name} is resumed" if was_paused else f"{name} was not paused"
        return invocation.report(Answer(data, text))

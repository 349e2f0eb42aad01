"""Implements `polity resume`, which lets a paused service or job run again."""

from functools import partial

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, reason_option, with_options
from polity_cli.services.maintenance import pause


@click.command(
    cls=Command,
    short_help="Let a paused service or job run again.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    meanings={
        3: "ROLE was pinned while it was paused; run `polity unpin` first",
        4: "no node has ever held ROLE",
        6: "outcome unknown: run the command again",
    },
    example="polity resume backup",
)
@click.argument("role")
@reason_option
@with_options
def resume(role: str, reason: str, options: Options) -> int:
    """Undo `polity pause`, so that the service or job ROLE can run again.

    A service starts on one of its standbys. A job does not catch up on the runs that it skipped. The command
    also exits with status 0 if ROLE was not paused.
    """
    with open_invocation("resume", options) as invocation:
        session = invocation.connect()
        undo = partial(pause.resume, session, role, reason, invocation.deadline)
        name, was_paused = invocation.with_retries(undo)
        data = {"outcome": "resumed", "role": name, "was_paused": was_paused, "seconds": invocation.seconds()}
        text = f"{name} is resumed" if was_paused else f"{name} was not paused"
        return invocation.report(Answer(data, text))

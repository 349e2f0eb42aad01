"""Implements `polity undrain`, which returns a drained node to service."""

from functools import partial

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, reason_option, with_options
from polity_cli.services.maintenance import drain


@click.command(
    cls=Command,
    short_help="Let a drained node run services and jobs again.",
    exits=(2, 5, 6, 7, 8, 130),
    meanings={6: "outcome unknown: run the command again"},
    example="polity undrain db2",
)
@click.argument("node", required=False)
@reason_option
@with_options
def undrain(node: str | None, reason: str, options: Options) -> int:
    """Undo `polity drain`, so that NODE (default: this node) can run services and jobs again.

    Services do not move back automatically; use `polity rebalance` for that. The command also exits with
    status 0 if NODE was not drained.
    """
    with open_invocation("undrain", options) as invocation:
        session = invocation.connect()
        undo = partial(drain.undrain, session, node, reason, invocation.deadline)
        name, was_drained = invocation.with_retries(undo)
        data = {
            "outcome": "undrained",
            "node": name,
            "was_drained": was_drained,
            "seconds": invocation.seconds(),
        }
        text = f"{name} can run services and jobs again" if was_drained else f"{name} was not drained"
        return invocation.report(Answer(data, text))

"""`polity elect ROLE`."""

import click

from polity_cli.cli import plain
from polity_cli.cli.options import Command, Options, reason_option, with_options


@click.command(
    cls=Command,
    exits=(2, 3, 5, 6, 7, 8, 130),
    example="polity elect backup && run-backup",
)
@click.argument("role")
@reason_option
@with_options
def elect(role: str, reason: str, options: Options) -> None:
    """Stand for ROLE with this node as candidate.

    Exits with 0 if this node holds ROLE now, even if it held it before, and with 3 if another node does. The
    printed term only grows: it is the fencing token. The first election in a cluster founds its polity.
    """
    plain.elect(role, options, reason=reason)

"""`polity who ROLE`."""

import click

from polity_cli.cli import plain
from polity_cli.cli.options import Command, Options, cached_option, with_options


@click.command(
    cls=Command,
    exits=(2, 4, 5, 7, 8, 130),
    example='ssh "$(polity who -q primary)" uptime',
)
@click.argument("role")
@cached_option
@click.option("-q", "--quiet", is_flag=True, help="Print only the holder's name.")
@with_options
def who(role: str, cached: bool, quiet: bool, options: Options) -> None:
    """Show the holder of ROLE, as decided by a quorum.

    Exits with 0 if a node holds ROLE. Exits with 4 if ROLE is vacant, and prints nothing to standard output.
    """
    plain.who(role, options, cached=cached, quiet=quiet)

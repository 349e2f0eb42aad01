"""`polity recall ROLE`."""

import click

from polity_cli.cli import plain
from polity_cli.cli.options import Command, Options, holder_option, reason_option, term_option, with_options


@click.command(
    cls=Command,
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    example="polity recall backup --holder n3 --term 7",
)
@click.argument("role")
@holder_option
@term_option
@reason_option
@with_options
def recall(role: str, holder: str | None, term: int | None, reason: str, options: Options) -> None:
    """Take ROLE from its holder and leave it vacant.

    Exits with 0 if ROLE was held until now, with 4 if it was vacant already, and with 3 if --holder or --term
    does not match.
    """
    plain.recall(role, options, holder=holder, term=term, reason=reason)

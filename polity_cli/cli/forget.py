"""`polity forget ROLE`."""

import click

from polity_cli.cli.command import Answer, Invocation
from polity_cli.cli.operation import run_operation
from polity_cli.cli.options import Command, Options, reason_option, with_options
from polity_cli.cli.results import holder_and_term
from polity_cli.consensus.operation import Outcome, Purpose
from polity_cli.consensus.tenure import check_role
from polity_cli.errors import PolityError


@click.command(
    cls=Command,
    short_help="Remove a vacant ROLE from the lists.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    example="polity forget bakcup",
)
@click.argument("role")
@reason_option
@with_options
def forget(role: str, reason: str, options: Options) -> None:
    """Remove a vacant ROLE from the lists, for example a mistyped name.

    If a node is elected into ROLE later, the terms continue where they ended. Exits with 3 if a node holds
    ROLE, and with 4 if there is no such role.
    """
    check_role(role)

    def answer(_: Invocation, outcome: Outcome, error: PolityError | None) -> Answer:
        text = f"{role} is forgotten" if error is None else ""
        return Answer(holder_and_term(outcome.tenure), text, error)

    run_operation(
        "forget",
        role,
        options,
        Purpose.FORGET,
        lambda session, name, **limits: session.forget(name, reason=reason, **limits),
        answer,
    )

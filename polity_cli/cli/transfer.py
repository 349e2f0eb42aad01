"""`polity transfer ROLE --to NODE`."""

import click

from polity_cli.cli.command import Answer, Invocation
from polity_cli.cli.operation import run_operation
from polity_cli.cli.options import Command, Options, holder_option, reason_option, term_option, with_options
from polity_cli.cli.results import holder_and_term
from polity_cli.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.consensus.tenure import MAX_NODE_BYTES, check_name, check_role
from polity_cli.errors import PolityError


@click.command(
    cls=Command,
    short_help="Give ROLE to another node, in one step.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    example="polity transfer primary --to db2 --reason 'kernel upgrade of db1'",
)
@click.argument("role")
@click.option("--to", required=True, metavar="NODE", help="The new holder; Serf must show it alive.")
@holder_option
@term_option
@reason_option
@with_options
def transfer(role: str, to: str, holder: str | None, term: int | None, reason: str, options: Options) -> None:
    """Give ROLE from its holder to another node, in one step.

    ROLE is never vacant in between, so no other node can win it. Exits with 0 if NODE holds ROLE now, with 4
    if ROLE was vacant, and with 3 if --holder or --term does not match. If NODE held ROLE already, --holder
    and --term do not count.

    If the old node runs a command by `polity run`, that command ends first. A waiting `polity run` on NODE
    then starts its command.
    """
    check_role(role)
    check_name(to, "node name", MAX_NODE_BYTES)
    if holder is not None:
        check_name(holder, "holder's name", MAX_NODE_BYTES)

    def answer(_: Invocation, outcome: Outcome, error: PolityError | None) -> Answer:
        tenure, previous = outcome.tenure, outcome.previous_holder
        text = ""
        if error is None and tenure is not None:
            text = f"{tenure.holder} already holds {role} (term {tenure.term})"
            if outcome.verdict is Verdict.TRANSFERRED:
                previous_node = previous or "another node"
                text = f"{tenure.holder} holds {role} (term {tenure.term}); {previous_node} held it"
        return Answer({**holder_and_term(tenure), "previous_holder": previous}, text, error)

    run_operation(
        "transfer",
        role,
        options,
        Purpose.TRANSFER,
        lambda session, name, **limits: session.transfer(
            name, to, holder=holder, term=term, reason=reason, **limits
        ),
        answer,
    )
